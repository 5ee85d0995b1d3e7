package enginetest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// publishSeparately publishes to the topic "out" in a transaction of InTx.
func publishSeparately(ctx context.Context, bus *cap.Bus, text string) error {
	return bus.InTx(ctx, func(ctx context.Context, tx cap.Tx) error { return bus.Publish(ctx, tx, "out", text) })
}

func TestARefusalFailsItsMessageAtOnceWhateverTheHandlerReturns(t *testing.T) {
	t.Parallel()
	for name, react := range map[string]func(error) error{
		"returned": func(err error) error { return err },
		"ignored":  func(error) error { return nil },
		"reworded": func(error) error { return errors.New("internal error") },
		"conflict": func(error) error { return storage.ErrConflict },
		"snoozed":  func(error) error { return subscribe.Snooze(time.Second) },
		"panic":    func(err error) error { panic(err) },
	} {
		for _, kind := range []string{"single", "SharedTx", "batch", "batch without writes"} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) { testRefusal(t, kind, react) })
			})
		}
	}
}

func testRefusal(t *testing.T, kind string, react func(error) error) {
	t.Helper()
	mails := testrig.NewJournal()
	effects := testrig.NewJournal()
	handle := func(ctx context.Context, text string) error {
		if kind != "batch without writes" {
			if err := effects.OnCommit(ctx, text); err != nil {
				return err
			}
		}
		if text != "wrong" {
			return nil
		}
		mails.Add(text)
		return react(publishSeparately(ctx, cap.BusFromContext(ctx), text))
	}
	sub := subscribe.To("t", handle)
	wantFailed := 1
	wantEffects := []string{"a", "b"}
	switch kind {
	case "single":
	case "SharedTx":
		sub = subscribe.To("t", handle, subscribe.SharedTx(4))
	default:
		sub = subscribe.ToBatch("t", func(ctx context.Context, batch []string) (err error) {
			for _, text := range batch {
				err = errors.Join(err, handle(ctx, text))
			}
			return err
		})
		wantFailed = 3
		wantEffects = nil
	}
	r := runningOnBacklog(t, cap.Options{}, sub, "a", "wrong", "b")
	testrig.Elapse(3 * time.Minute)
	mails.Is(t, "wrong")
	if got := effects.Sorted(); !slices.Equal(got, wantEffects) {
		t.Errorf("the effects are %q, want %q", got, wantEffects)
	}
	failed := slices.DeleteFunc(r.Store.Records(storage.Inbox), func(rec *storage.Record) bool { return rec.Status == storage.Succeeded })
	for _, rec := range failed {
		if !rec.Final || rec.Retries != 1 || !strings.Contains(rec.LastError, "use JoinTx") {
			t.Errorf("%s is %s after %d attempts: %s", rec.Body, rec.State(), rec.Retries, rec.LastError)
		}
	}
	if len(failed) != wantFailed {
		t.Errorf("%d messages have failed, want %d", len(failed), wantFailed)
	}
	if slices.ContainsFunc(r.Store.Records(storage.Outbox), func(rec *storage.Record) bool { return rec.Topic == "out" }) {
		t.Error("the separate transaction has committed")
	}
}

func TestInTxIsAllowedWhereNoRetryRepeatsIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var r *testrig.Rig
		j := testrig.NewJournal()
		try := func(ctx context.Context, text string) {
			if err := publishSeparately(ctx, r.Bus, text); err != nil {
				j.Add(fmt.Sprint(text, ": ", err))
			}
		}
		outlive := func(ctx context.Context, name string) error {
			go func() {
				testrig.Pause(time.Second)
				try(context.WithoutCancel(ctx), name+" goroutine")
			}()
			return cap.AfterCommit(ctx, func(inner context.Context) {
				try(inner, name+" AfterCommit")
				try(ctx, name+" AfterCommit with its context")
			})
		}
		callback := func(ctx context.Context, _ cap.FailedInfo) { try(ctx, "failure callback") }
		r = testrig.Running(t, cap.Options{FailedThresholdCallback: callback}, subscribe.To("out", j.Handler),
			subscribe.To("t", outlive), subscribe.To("fails", func(context.Context, string) error { return subscribe.Reject(errUseCase) }))
		testrig.MustDo(t, r.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
			return errors.Join(r.Publish(ctx, nil, "t", "handler"), r.Publish(ctx, nil, "fails", ""), outlive(ctx, "request"))
		}))
		own := r.BeginTx(t.Context(), t)
		testrig.MustDo(t, own.Commit())
		try(cap.ContextWithTx(t.Context(), own.Value()), "ended transaction")
		testrig.Elapse(time.Minute)
		want := []string{
			"ended transaction", "failure callback",
			"handler AfterCommit", "handler AfterCommit with its context", "handler goroutine",
			"request AfterCommit", "request AfterCommit with its context", "request goroutine",
		}
		if got := j.Sorted(); !slices.Equal(got, want) {
			t.Errorf("handled %q, want %q", got, want)
		}
	})
}
