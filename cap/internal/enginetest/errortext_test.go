package enginetest

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestHandlerErrorIsNotTakenForGivingUp(t *testing.T) {
	t.Parallel()
	const text = storage.GivenUpError + " in another service"
	for name, failure := range map[string]error{"failed": errors.New(text), "rejected": subscribe.Reject(errors.New(text))} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j := testrig.NewJournal()
				opts := cap.Options{FailedRetryCount: 1, FailedThresholdCallback: func(_ context.Context, f gocap.FailedInfo) { j.Add(f.LastError) }}
				r := testrig.Running(t, opts, subscribe.To("t", func(context.Context, string) error { return failure }))
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "a"))
				testrig.Elapse(time.Minute)
				j.Is(t, failure.Error())
				op := r.MustOperator(t)
				if m := testrig.Only(t, op, operator.Received, operator.Failed); m.LastError != failure.Error() || m.Rejected != (name == "rejected") {
					t.Errorf("the error is %q, rejected: %t", m.LastError, m.Rejected)
				}
				testrig.Done(t, 1)(op.RequeueMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Bulk{}))
			})
		})
	}
}

func TestHandlerErrorIsNotTakenForSkipping(t *testing.T) {
	t.Parallel()
	for _, text := range []string{storage.ExpiredNote, storage.ReplacedNote} {
		t.Run(text, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var calls atomic.Int32
				r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(context.Context, string) error {
					if calls.Add(1) == 1 {
						return errors.New(text)
					}
					return nil
				}))
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "a"))
				testrig.Elapse(2 * time.Minute)
				if m := testrig.Only(t, r.MustOperator(t), operator.Received, operator.Succeeded); m.Expired || m.Replaced || m.LastError != text {
					t.Errorf("a handled message has the error %q, expired: %t, replaced: %t", m.LastError, m.Expired, m.Replaced)
				}
			})
		})
	}
}

func TestEmptyErrorDoesNotKeepTheEarlierState(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		r := testrig.Running(t, cap.Options{FailedRetryCount: 1}, subscribe.To("t", func(context.Context, string) error {
			if calls.Add(1) == 1 {
				return subscribe.Reject(errors.New("declined"))
			}
			return errors.New("")
		}))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "a"))
		testrig.Elapse(time.Minute)
		op := r.MustOperator(t)
		testrig.Done(t, 1)(op.Requeue(t.Context(), operator.Received, testrig.Only(t, op, operator.Received, operator.Failed).ID))
		testrig.Elapse(2 * time.Minute)
		if m := testrig.Only(t, op, operator.Received, operator.Failed); calls.Load() != 2 || m.Rejected {
			t.Errorf("after %d calls, the error is %q, rejected: %t", calls.Load(), m.LastError, m.Rejected)
		}
	})
}

func TestOnlyErrUnroutableMakesAMessageUnroutable(t *testing.T) {
	t.Parallel()
	for name, failure := range map[string]error{"the error": transport.ErrUnroutable, "its words": errors.New(transport.ErrUnroutable.Error())} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r, faults := testrig.New(t, cap.Options{}).WithFaults(t, cap.Options{})
				faults.Set(failure, "Send")
				testrig.MustDo(t, r.Started(t).Publish(t.Context(), cap.NoTx, "t", "a"))
				testrig.Elapse(time.Second)
				if m := testrig.Only(t, r.MustOperator(t), operator.Published, operator.Retrying); m.Unroutable != (name == "the error") || m.LastError != failure.Error() {
					t.Errorf("the error is %q, unroutable: %t", m.LastError, m.Unroutable)
				}
			})
		})
	}
}
