package enginetest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func setTimer(ctx context.Context, t *testing.T, r *testrig.Rig, body string, delay time.Duration, opts ...cap.PublishOption) {
	t.Helper()
	testrig.MustDo(t, r.Publish(ctx, cap.NoTx, "t", body, append(opts, cap.WithTimer("cart"), cap.WithDelay(delay))...))
}

func cancelTimer(ctx context.Context, t *testing.T, r *testrig.Rig, tx cap.Tx, want bool) {
	t.Helper()
	if cancelled, err := r.CancelTimer(ctx, tx, "cart"); err != nil || cancelled != want {
		t.Fatalf("CancelTimer: %t, %v; want %t", cancelled, err, want)
	}
}

func TestTimerDebouncesAndIsFreeAfterFiring(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{Timers: true, CollectorCleaningInterval: time.Second}, subscribe.To("t", j.Handler))
		for _, body := range []string{"a", "b", "c"} {
			setTimer(t.Context(), t, r, body, time.Minute)
			testrig.Elapse(59 * time.Second)
		}
		j.Is(t)
		testrig.Elapse(time.Second)
		j.Is(t, "c")
		cancelTimer(t.Context(), t, r, cap.NoTx, false)
		setTimer(t.Context(), t, r, "c", time.Minute)
		testrig.Elapse(time.Minute)
		setTimer(t.Context(), t, r, "later", time.Minute)
		setTimer(t.Context(), t, r, "now", 0)
		testrig.Elapse(2 * time.Minute)
		j.Is(t, "c", "c", "now")
		if n, err := r.Store.PurgeSchedules(t.Context(), 10); n != 0 || err != nil {
			t.Errorf("%d expired names were left: %v", n, err)
		}
	})
}

func TestDueTimerIsNotReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.New(t, cap.Options{Timers: true}, subscribe.To("t", j.Handler))
		setTimer(t.Context(), t, r, "due", time.Second)
		testrig.Elapse(time.Second)
		setTimer(t.Context(), t, r, "new", time.Minute)
		r.Started(t)
		testrig.Elapse(2 * time.Minute)
		j.Is(t, "due", "new")
	})
}

func TestTimerFollowsTheHandlersTransaction(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{Timers: true, FailedRetryCount: 1}, subscribe.To("t", j.Handler), subscribe.To("cancel", func(ctx context.Context, fail bool) error {
			if cancelled, err := cap.CancelTimer(ctx, nil, "cart"); err != nil || !cancelled || fail {
				return errors.New("rolled back")
			}
			return nil
		}))
		for _, fail := range []bool{true, false} {
			setTimer(t.Context(), t, r, map[bool]string{true: "kept", false: "cancelled"}[fail], time.Minute)
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "cancel", fail))
			testrig.Elapse(2 * time.Minute)
		}
		j.Is(t, "kept")
	})
}

func TestTimerNamesAreScoped(t *testing.T) {
	t.Parallel()
	ctx, opts := t.Context(), cap.Options{Timers: true, TenantHeader: "tenant"}
	r, acme := testrig.New(t, opts), cap.ContextWithTenant(ctx, "acme")
	setTimer(ctx, t, r, "no tenant", time.Hour)
	setTimer(acme, t, r, "replaced", time.Hour)
	setTimer(ctx, t, r, "acme", time.Hour, cap.WithHeader("tenant", "acme"))
	cancelTimer(cap.ContextWithTenant(ctx, "other"), t, r, cap.NoTx, false)
	cancelTimer(ctx, t, r.Again(t, cap.Options{Timers: true, Version: "v2"}), cap.NoTx, false)
	cancelTimer(ctx, t, r.Again(t, cap.Options{Timers: true, TopicNamePrefix: "staging"}), cap.NoTx, false)
	cancelTimer(acme, t, r, cap.NoTx, true)
	if body := string(r.Row(t, storage.Outbox).Body); body != `"no tenant"` {
		t.Errorf("%s is left", body)
	}
	setTimer(ctx, t, r.Again(t, cap.Options{Timers: true, Version: "v2", AlsoVersions: []string{"v1"}}), "v2", time.Hour)
	r.Row(t, storage.Outbox)
	cancelTimer(ctx, t, r, cap.NoTx, true)
}

// The name would be common to all tenants, and each would replace the timers of the others.
func TestHookCannotChangeTheTenantOfATimer(t *testing.T) {
	t.Parallel()
	hook := &processor.Trace{Publish: func(_ context.Context, m *cap.Message) { m.Headers["tenant"] = "acme" }}
	r := testrig.New(t, cap.Options{Timers: true, TenantHeader: "tenant", SendTrace: hook})
	if err := r.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithTimer("cart")); err == nil || !strings.Contains(err.Error(), "ContextWithTenant") {
		t.Errorf("Publish: %v", err)
	}
	setTimer(cap.ContextWithTenant(t.Context(), "acme"), t, r, "the same tenant", time.Hour)
	r.Row(t, storage.Outbox)
}

func TestRefusedBatchKeepsThePreviousTimer(t *testing.T) {
	t.Parallel()
	r, id := testrig.New(t, cap.Options{Timers: true}), cap.NewID()
	setTimer(t.Context(), t, r, "previous", time.Hour)
	testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "other", cap.WithID(id)))
	timer := cap.Outgoing{Topic: "t", Msg: "new", Opts: []cap.PublishOption{cap.WithTimer("cart"), cap.WithDelay(time.Hour)}}
	tx := r.BeginTx(t.Context(), t)
	if err := r.PublishMany(t.Context(), tx.Value(), timer, cap.Outgoing{Topic: "t", Opts: []cap.PublishOption{cap.WithID(id)}}); !errors.Is(err, cap.ErrDuplicate) {
		t.Fatalf("the batch: %v", err)
	}
	testrig.MustDo(t, tx.Commit())
	if rows := r.Store.Records(storage.Outbox); len(rows) != 2 || string(rows[0].Body) != `"previous"` {
		t.Fatalf("%d rows, the first with %s", len(rows), rows[0].Body)
	}
	testrig.MustDo(t, r.PublishMany(t.Context(), cap.NoTx, timer, timer))
	cancelTimer(t.Context(), t, r, cap.NoTx, true)
	r.Row(t, storage.Outbox)
}

func TestTimerOptionsThatExcludeEachOther(t *testing.T) {
	t.Parallel()
	keyed := cap.Topic[string]{Name: "t", Key: func(s string) string { return s }}
	r, off := testrig.New(t, cap.Options{Timers: true}), testrig.New(t, cap.Options{})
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
	testrig.MustDo(t, keyed.PublishOn(t.Context(), r, cap.NoTx, "", timer, delay, cap.WithoutKey()))
	if row := r.Row(t, storage.Outbox); row.Key != "" || strings.Contains(string(row.Headers), transport.HeaderKey) {
		t.Errorf("the message has the key %q and the headers %s", row.Key, row.Headers)
	}
}

func TestBusWithoutTimersOrSchedulesNeverUsesTheirTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := faultstore.Wrap(testrig.NewStore(), faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if strings.Contains(c.Method, "Schedule") || strings.Contains(c.Method, "Timer") || c.Method == "LiveOwners" {
				t.Errorf("%s was called", c.Method)
			}
			return nil
		}})
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{Storage: store}, subscribe.To("t", j.Handler))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "delayed", cap.WithDelay(time.Minute)))
		testrig.Elapse(6 * time.Minute)
		r.Health(t.Context())
		j.Is(t, "delayed")
	})
}
