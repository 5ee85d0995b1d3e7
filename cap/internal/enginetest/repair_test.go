package enginetest

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestRetryRepeatsOnlyTheGroupThatFailed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var charges, mails atomic.Int32
		r := testrig.Running(t, cap.Options{FailedRetryCount: 1},
			subscribe.To("t", func(context.Context, string) error { charges.Add(1); return nil }, subscribe.Group("billing")),
			subscribe.To("t", func(context.Context, string) error { mails.Add(1); return testrig.ErrInjected }, subscribe.Group("mail")))
		op, f := r.MustOperator(t), operator.Filter{Box: operator.Received, MessageID: cap.NewID()}
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "m", cap.WithID(f.MessageID)))
		testrig.Elapse(time.Second)
		want := func(want string) func(operator.Result, error) {
			return func(res operator.Result, err error) {
				t.Helper()
				testrig.MustDo(t, err)
				testrig.Elapse(time.Second)
				if got := fmt.Sprintf("done %d, replayed %d, charges %d, mails %d", res.Done, res.Replayed, charges.Load(), mails.Load()); got != want {
					t.Errorf("%s; want %s", got, want)
				}
			}
		}
		want("done 1, replayed 0, charges 1, mails 2")(op.RetryMatching(t.Context(), f, operator.Bulk{}))
		ids := []string{testrig.Only(t, op, f.Box, operator.Succeeded).ID, testrig.Only(t, op, f.Box, operator.Failed).ID}
		res, err := op.Retry(t.Context(), f.Box, ids...)
		want("done 1, replayed 0, charges 1, mails 3")(res, err)
		if !errors.Is(res.Err(), operator.ErrNotFailed) {
			t.Errorf("Retry of a succeeded message: %v", res.Err())
		}
		want("done 2, replayed 1, charges 1, mails 3")(op.RequeueMatching(t.Context(), f, operator.Bulk{DryRun: true}))
		want("done 2, replayed 1, charges 2, mails 4")(op.RequeueMatching(t.Context(), f, operator.Bulk{}))
		want("done 2, replayed 1, charges 3, mails 5")(op.Requeue(t.Context(), f.Box, ids...))
		f.States = []operator.State{operator.Failed, operator.Succeeded}
		if _, err := op.RetryMatching(t.Context(), f, operator.Bulk{}); !errors.Is(err, operator.ErrInvalid) {
			t.Errorf("RetryMatching of succeeded messages: %v", err)
		}
	})
}

func TestReplayForOneGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var charges, indexed atomic.Int32
		r := testrig.Running(t, cap.Options{},
			subscribe.To("t", func(context.Context, string) error { charges.Add(1); return nil }, subscribe.Group("billing")),
			subscribe.To("t", func(context.Context, string) error { indexed.Add(1); return nil }, subscribe.Group("search")))
		op := r.MustOperator(t)
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "m"))
		testrig.Elapse(time.Minute)
		for _, step := range []struct{ group, want string }{{"search", "1 2"}, {"billing", "2 2"}, {"", "3 3"}} {
			_, err := op.DeleteMatching(t.Context(), operator.Filter{Box: operator.Received, Topic: "t"}, operator.Bulk{})
			testrig.MustDo(t, err)
			_, err = op.Replay(t.Context(), operator.Filter{Box: operator.Published}, operator.Bulk{ConfirmReplay: true, ForGroup: step.group})
			testrig.MustDo(t, err)
			testrig.Elapse(time.Minute)
			if got := fmt.Sprint(charges.Load(), indexed.Load()); got != step.want {
				t.Errorf("after a replay for %q, the groups have run %s times, want %s", step.group, got, step.want)
			}
		}
	})
}
