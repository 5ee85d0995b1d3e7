package enginetest

import (
	"context"
	"errors"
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

var errUseCase = errors.New("the use case has failed")

// useCase publishes a body in JoinTx, and returns result.
func useCase(ctx context.Context, bus *cap.Bus, body string, result error) error {
	return bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error {
		return errors.Join(bus.Publish(ctx, nil, "out", body), result)
	})
}

func TestJoinTxInAHandlerCommitsOnlyWithItsMessage(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{FailedRetryCount: 3}, subscribe.To("out", j.Handler), to(func(ctx context.Context, body string) error {
			bus := cap.BusFromContext(ctx)
			if body == "ignored" {
				_ = useCase(ctx, bus, body, errUseCase)
				return nil
			}
			err := useCase(ctx, bus, body, nil)
			if info, _ := cap.InfoFromContext(ctx); body == "retried" && info.Attempt < 3 {
				return errUseCase
			}
			return err
		}))
		publishEach(t, r, "t", []string{"first", "ignored", "retried", "last"})
		testrig.Elapse(10 * time.Second)
		if got := j.Sorted(); !slices.Equal(got, []string{"first", "last", "retried"}) {
			t.Errorf("published %q", got)
		}
		wantFailed(t, r, 1)
	})
}

func TestJoinTxPreventsTheCommitAfterARecoveredPanic(t *testing.T) {
	t.Parallel()
	r := testrig.New(t, cap.Options{})
	err := r.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
		defer func() { _ = recover() }()
		testrig.MustDo(t, useCase(ctx, r.Bus, "before", nil))
		return r.JoinTx(ctx, func(context.Context, cap.Tx) error { panic("inner") })
	})
	if rows := r.Store.Records(storage.Outbox); err == nil || len(rows) > 0 {
		t.Errorf("got %v and %d rows", err, len(rows))
	}
}

func TestJoinTxAcrossBuses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		same, other := testrig.New(t, cap.Options{}), testrig.New(t, cap.Options{})
		calls := func(ctx context.Context, _ cap.Tx) error {
			if err := useCase(ctx, other.Bus, "refused", nil); err == nil || !strings.Contains(err.Error(), "another storage") {
				t.Errorf("with another storage: %v", err)
			}
			if err := errors.Join(useCase(cap.ContextWithTx(ctx, cap.NoTx), other.Bus, "separate", nil), useCase(ctx, same.Bus, "joined", nil)); err != nil {
				t.Error(err)
			}
			return subscribe.Reject(errUseCase)
		}
		r := same.Again(t, cap.Options{}, subscribe.To("t", calls)).Started(t)
		_ = r.InTx(t.Context(), calls)
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", 1))
		testrig.Elapse(time.Second)
		if own, separate := len(r.Store.Records(storage.Outbox)), len(other.Store.Records(storage.Outbox)); own != 1 || separate != 2 {
			t.Errorf("the outboxes have %d and %d rows, want 1 and 2", own, separate)
		}
	})
}

func TestNestedInTxIsRefusedUnlessTheContextSaysNoTx(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ inHandler, noTx bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		synctest.Test(t, func(t *testing.T) {
			var r *testrig.Rig
			j := testrig.NewJournal()
			outer := func(ctx context.Context, _ cap.Tx) error {
				if c.noTx {
					ctx = cap.ContextWithTx(ctx, cap.NoTx)
				}
				err := r.InTx(ctx, func(ctx context.Context, tx cap.Tx) error { return r.Publish(ctx, tx, "out", "separate") })
				if err != nil && strings.Contains(err.Error(), "use JoinTx") && strings.Contains(err.Error(), "jointx_test.go") {
					j.Add("refused")
				}
				return subscribe.Reject(errors.Join(err, errUseCase))
			}
			r = testrig.Running(t, cap.Options{}, subscribe.To("t", outer), subscribe.To("out", j.Handler))
			if c.inHandler {
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", 1))
			} else {
				_ = r.InTx(t.Context(), outer)
			}
			testrig.Elapse(time.Second)
			j.Is(t, map[bool]string{false: "refused", true: "separate"}[c.noTx])
		})
	}
}

// A caller that ignores such an error would otherwise take the rollback for a success.
func TestARollbackDoesNotMatchTheIgnoredErrorThatCausedIt(t *testing.T) {
	t.Parallel()
	r := testrig.New(t, cap.Options{})
	err := r.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
		_ = useCase(ctx, r.Bus, "known", cap.ErrDuplicate)
		return useCase(ctx, r.Bus, "new", nil)
	})
	if err == nil || errors.Is(err, cap.ErrDuplicate) {
		t.Errorf("got %v", err)
	}
}
