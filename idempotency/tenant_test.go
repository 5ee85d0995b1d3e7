package idempotency_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/subscribe"
)

// withoutTenants stands for an application's own tracker, which stores keys as it gets them.
type withoutTenants struct{ inner idempotency.Tracker }

func (w withoutTenants) HasProcessed(ctx context.Context, key string) (bool, error) {
	return w.inner.HasProcessed(cap.ContextWithTenant(ctx, ""), key)
}

func (w withoutTenants) MarkAsProcessed(ctx context.Context, key string) error {
	return w.inner.MarkAsProcessed(cap.ContextWithTenant(ctx, ""), key)
}

func (w withoutTenants) Once(ctx context.Context, key string, fn func(context.Context) error) error {
	return w.inner.Once(cap.ContextWithTenant(ctx, ""), key, func(context.Context) error { return fn(ctx) })
}

// The messages without a tenant are a tenant of their own.
func TestEachTenantHasKeysOfItsOwn(t *testing.T) {
	t.Parallel()
	for name, tracker := range map[string]idempotency.Tracker{
		"built in": memtracker.New(memtracker.Config{}),
		"custom":   withoutTenants{memtracker.New(memtracker.Config{})},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			charges := make(chan string, 100)
			bus := captest.NewWith(t, func(o *cap.Options) { o.TenantHeader = "tenant" }, subscribe.To("paid", func(ctx context.Context, p payment) error {
				charges <- cap.TenantFromContext(ctx) + p.Order
				return nil
			}, byOrder(tracker)))
			for _, m := range [][2]string{{"a", "7"}, {"b", "7"}, {"a", "7"}, {"b", "7"}, {"", "7"}, {"", "8"}, {"", "8"}, {"a", "8"}, {"a", "8"}} {
				if err := bus.Publish(cap.ContextWithTenant(t.Context(), m[0]), cap.NoTx, "paid", payment{m[1]}); err != nil {
					t.Fatal(err)
				}
				captest.Drain(t, bus)
			}
			var got []string
			for len(charges) > 0 {
				got = append(got, <-charges)
			}
			if want := []string{"a7", "b7", "7", "8", "a8"}; !slices.Equal(got, want) {
				t.Errorf("charged %q, want %q", got, want)
			}
		})
	}
}

func TestKeysWithoutATenantCountForAllTenants(t *testing.T) {
	t.Parallel()
	tracker := memtracker.New(memtracker.Config{})
	var effects []string
	handle := func(ctx context.Context, p payment) error {
		effect := func(what string) func(context.Context) error {
			return func(context.Context) error {
				effects = append(effects, what+" of "+cap.TenantFromContext(ctx))
				return nil
			}
		}
		return errors.Join(
			tracker.Once(ctx, p.Order, effect(p.Order)),
			tracker.Once(cap.ContextWithTenant(ctx, ""), "for all", effect("for all")),
		)
	}
	publish := func(bus *cap.Bus, tenant, order string) {
		if err := bus.Publish(cap.ContextWithTenant(t.Context(), tenant), cap.NoTx, "paid", payment{order}); err != nil {
			t.Fatal(err)
		}
		captest.Drain(t, bus)
	}
	if err := tracker.MarkAsProcessed(t.Context(), "before TenantHeader"); err != nil {
		t.Fatal(err)
	}
	bus := captest.NewWith(t, func(o *cap.Options) { o.TenantHeader = "tenant" }, subscribe.To("paid", handle))
	for _, tenant := range []string{"", "a", "b"} {
		publish(bus, tenant, "before TenantHeader")
		publish(bus, tenant, "7")
	}
	if want := []string{"for all of ", "7 of ", "7 of a", "7 of b"}; !slices.Equal(effects, want) {
		t.Errorf("the effects are %q, want %q", effects, want)
	}
}
