package tenantkey_test

import (
	"context"
	"slices"
	"testing"

	"github.com/capbus/gocap/idempotency/internal/tenantkey"
	"github.com/capbus/gocap/internal/message/tenant"
)

// forgetful records a key after its function, and forgets its oldest keys when it is told to.
type forgetful struct {
	keys []string
	// It forgets up to forget keys before its call number at.
	calls, at, forget int
}

func (f *forgetful) HasProcessed(_ context.Context, key string) (bool, error) {
	if f.calls++; f.calls == f.at {
		f.keys = f.keys[min(f.forget, len(f.keys)):]
	}
	return slices.Contains(f.keys, key), nil
}

func (f *forgetful) MarkAsProcessed(_ context.Context, key string) error {
	if !slices.Contains(f.keys, key) {
		f.keys = append(f.keys, key)
	}
	return nil
}

func (f *forgetful) Once(ctx context.Context, key string, fn func(context.Context) error) error {
	if had, _ := f.HasProcessed(ctx, key); had {
		return nil
	}
	if err := fn(ctx); err != nil {
		return err
	}
	return f.MarkAsProcessed(ctx, key)
}

// transactional records a key before its function, which must not fail unless it is a probe.
type transactional struct{ *forgetful }

func (transactional) JoinsTx() bool { return true }

func (t transactional) Once(ctx context.Context, key string, fn func(context.Context) error) error {
	if had, _ := t.HasProcessed(ctx, key); had {
		return nil
	}
	t.keys = append(t.keys, key)
	err := fn(ctx)
	if err != nil {
		t.keys = slices.DeleteFunc(t.keys, func(k string) bool { return k == key })
	}
	return err
}

func TestNoTenantIsSkippedWhileKeysExpire(t *testing.T) {
	t.Parallel()
	for name, wrap := range map[string]func(*forgetful) tenantkey.Tracker{
		"records afterwards": func(f *forgetful) tenantkey.Tracker { return f },
		"records first":      func(f *forgetful) tenantkey.Tracker { return transactional{f} },
	} {
		for _, marking := range []bool{false, true} {
			for at := 1; at <= 4; at++ {
				for forgotten := range 5 * 5 * 5 { // each digit says how many keys expire during one tenant's call
					f := &forgetful{}
					tracker := wrap(f)
					for i, forget := range []int{0, forgotten % 5, forgotten / 5 % 5, forgotten / 25, 0} {
						*f = forgetful{keys: f.keys, at: at, forget: forget}
						if ctx := tenant.With(t.Context(), string(rune('a'+i))); !process(ctx, tracker, marking) {
							t.Fatalf("%s, marking: %t, at call %d of case %d: tenant %d was skipped, with %q", name, marking, at, forgotten, i, f.keys)
						}
					}
				}
			}
		}
	}
}

// process reports whether the key was new to the tenant.
func process(ctx context.Context, t tenantkey.Tracker, marking bool) (ran bool) {
	if marking {
		had, err := tenantkey.HasProcessed(ctx, t, "order 7")
		return !had && err == nil && tenantkey.MarkAsProcessed(ctx, t, "order 7") == nil
	}
	err := tenantkey.Once(ctx, t, "order 7", func(context.Context) error {
		ran = true
		return nil
	})
	return ran && err == nil
}
