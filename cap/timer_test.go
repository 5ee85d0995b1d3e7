package cap_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func (r *rig) setTimer(ctx context.Context, t *testing.T, body string, delay time.Duration, opts ...cap.PublishOption) {
	t.Helper()
	mustDo(t, r.Publish(ctx, cap.NoTx, "t", body, append(opts, cap.WithTimer("cart"), cap.WithDelay(delay))...))
}

func (r *rig) cancelTimer(ctx context.Context, t *testing.T, tx cap.Tx, want bool) {
	t.Helper()
	if cancelled, err := r.CancelTimer(ctx, tx, "cart"); err != nil || cancelled != want {
		t.Fatalf("CancelTimer: %t, %v; want %t", cancelled, err, want)
	}
}

func (j *journal) is(t *testing.T, want ...string) {
	t.Helper()
	if got := j.all(); !slices.Equal(got, want) {
		t.Fatalf("handled %q, want %q", got, want)
	}
}

func TestTimerDebouncesAndIsFreeAfterFiring(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{Timers: true, CollectorCleaningInterval: time.Second}, subscribe.To("t", j.handler))
		for _, body := range []string{"a", "b", "c"} {
			r.setTimer(t.Context(), t, body, time.Minute)
			elapse(59 * time.Second)
		}
		j.is(t)
		elapse(time.Second)
		j.is(t, "c")
		r.cancelTimer(t.Context(), t, cap.NoTx, false)
		r.setTimer(t.Context(), t, "c", time.Minute)
		elapse(time.Minute)
		r.setTimer(t.Context(), t, "later", time.Minute)
		r.setTimer(t.Context(), t, "now", 0)
		elapse(2 * time.Minute)
		j.is(t, "c", "c", "now")
		if n, err := r.store.PurgeSchedules(t.Context(), 10); n != 0 || err != nil {
			t.Errorf("%d expired names were left: %v", n, err)
		}
	})
}

func TestDueTimerIsNotReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := newRig(t, cap.Options{Timers: true}, subscribe.To("t", j.handler))
		r.setTimer(t.Context(), t, "due", time.Second)
		elapse(time.Second)
		r.setTimer(t.Context(), t, "new", time.Minute)
		r.start(t)
		elapse(2 * time.Minute)
		j.is(t, "due", "new")
	})
}

func TestTimerFollowsTheHandlersTransaction(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{Timers: true, FailedRetryCount: 1}, subscribe.To("t", j.handler), subscribe.To("cancel", func(ctx context.Context, fail bool) error {
			if cancelled, err := cap.CancelTimer(ctx, nil, "cart"); err != nil || !cancelled || fail {
				return errors.New("rolled back")
			}
			return nil
		}))
		for _, fail := range []bool{true, false} {
			r.setTimer(t.Context(), t, map[bool]string{true: "kept", false: "cancelled"}[fail], time.Minute)
			mustDo(t, r.Publish(t.Context(), cap.NoTx, "cancel", fail))
			elapse(2 * time.Minute)
		}
		j.is(t, "kept")
	})
}

func TestTimerNamesAreScoped(t *testing.T) {
	t.Parallel()
	ctx, opts := t.Context(), cap.Options{Timers: true, TenantHeader: "tenant"}
	r, acme := newRig(t, opts), cap.ContextWithTenant(ctx, "acme")
	r.setTimer(ctx, t, "no tenant", time.Hour)
	r.setTimer(acme, t, "replaced", time.Hour)
	r.setTimer(ctx, t, "acme", time.Hour, cap.WithHeader("tenant", "acme"))
	r.cancelTimer(cap.ContextWithTenant(ctx, "other"), t, cap.NoTx, false)
	r.again(t, cap.Options{Timers: true, Version: "v2"}).cancelTimer(ctx, t, cap.NoTx, false)
	r.again(t, cap.Options{Timers: true, TopicNamePrefix: "staging"}).cancelTimer(ctx, t, cap.NoTx, false)
	r.cancelTimer(acme, t, cap.NoTx, true)
	if body := string(r.row(t, storage.Outbox).Body); body != `"no tenant"` {
		t.Errorf("%s is left", body)
	}
	r.again(t, cap.Options{Timers: true, Version: "v2", AlsoVersions: []string{"v1"}}).setTimer(ctx, t, "v2", time.Hour)
	r.row(t, storage.Outbox)
	r.cancelTimer(ctx, t, cap.NoTx, true)
}

// The name would be common to all tenants, and each would replace the timers of the others.
func TestHookCannotChangeTheTenantOfATimer(t *testing.T) {
	t.Parallel()
	hook := &processor.Trace{Publish: func(_ context.Context, m *cap.Message) { m.Headers["tenant"] = "acme" }}
	r := newRig(t, cap.Options{Timers: true, TenantHeader: "tenant", SendTrace: hook})
	if err := r.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithTimer("cart")); err == nil || !strings.Contains(err.Error(), "ContextWithTenant") {
		t.Errorf("Publish: %v", err)
	}
	r.setTimer(cap.ContextWithTenant(t.Context(), "acme"), t, "the same tenant", time.Hour)
	r.row(t, storage.Outbox)
}

func TestRefusedBatchKeepsThePreviousTimer(t *testing.T) {
	t.Parallel()
	r, id := newRig(t, cap.Options{Timers: true}), cap.NewID()
	r.setTimer(t.Context(), t, "previous", time.Hour)
	mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "other", cap.WithID(id)))
	timer := cap.Outgoing{Topic: "t", Msg: "new", Opts: []cap.PublishOption{cap.WithTimer("cart"), cap.WithDelay(time.Hour)}}
	tx := r.begin(t.Context(), t)
	if err := r.PublishMany(t.Context(), tx.Value(), timer, cap.Outgoing{Topic: "t", Opts: []cap.PublishOption{cap.WithID(id)}}); !errors.Is(err, cap.ErrDuplicate) {
		t.Fatalf("the batch: %v", err)
	}
	mustDo(t, tx.Commit())
	if rows := r.store.Records(storage.Outbox); len(rows) != 2 || string(rows[0].Body) != `"previous"` {
		t.Fatalf("%d rows, the first with %s", len(rows), rows[0].Body)
	}
	mustDo(t, r.PublishMany(t.Context(), cap.NoTx, timer, timer))
	r.cancelTimer(t.Context(), t, cap.NoTx, true)
	r.row(t, storage.Outbox)
}

func TestTimerOptionsThatExcludeEachOther(t *testing.T) {
	t.Parallel()
	keyed := cap.Topic[string]{Name: "t", Key: func(s string) string { return s }}
	r, off := newRig(t, cap.Options{Timers: true}), newRig(t, cap.Options{})
	timer, delay := cap.WithTimer("cart"), cap.WithDelay(time.Hour)
	errOf := func(_ bool, err error) error { return err }
	for want, err := range map[string]error{
		"WithTimer: named timers need Options.Timers": off.Publish(t.Context(), cap.NoTx, "t", 1, timer),
		"cancel timer: named timers need":             errOf(off.CancelTimer(t.Context(), cap.NoTx, "cart")),
		"WithTimer: the name of the timer is empty":   r.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithTimer("")),
		"cancel timer: the name":                      errOf(r.CancelTimer(t.Context(), cap.NoTx, "")),
		"no transaction":                              errOf(r.CancelTimer(t.Context(), nil, "cart")),
		"TenantHeader":                                errOf(r.CancelTimer(cap.ContextWithTenant(t.Context(), "a"), cap.NoTx, "cart")),
		"excludes WithID":                             r.Publish(t.Context(), cap.NoTx, "t", 1, timer, cap.WithID(cap.NewID())),
		"except with WithTimer":                       r.Publish(t.Context(), cap.NoTx, "t", 1, delay, cap.WithKey("k")),
		"add WithoutKey":                              keyed.PublishOn(t.Context(), r, cap.NoTx, "k", delay),
		"WithKey and WithoutKey":                      keyed.PublishOn(t.Context(), r, cap.NoTx, "k", cap.WithKey("k"), cap.WithoutKey()),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	mustDo(t, keyed.PublishOn(t.Context(), r, cap.NoTx, "", timer, delay, cap.WithoutKey()))
	if row := r.row(t, storage.Outbox); row.Key != "" || strings.Contains(string(row.Headers), transport.HeaderKey) {
		t.Errorf("the message has the key %q and the headers %s", row.Key, row.Headers)
	}
}

func TestBusWithoutTimersOrSchedulesNeverUsesTheirTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := faultstore.Wrap(newStore(), faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if strings.Contains(c.Method, "Schedule") || strings.Contains(c.Method, "Timer") || c.Method == "LiveOwners" {
				t.Errorf("%s was called", c.Method)
			}
			return nil
		}})
		j := newJournal()
		r := running(t, cap.Options{Storage: store}, subscribe.To("t", j.handler))
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "delayed", cap.WithDelay(time.Minute)))
		elapse(6 * time.Minute)
		r.Health(t.Context())
		j.is(t, "delayed")
	})
}
