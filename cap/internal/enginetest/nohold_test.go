package enginetest

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
)

// These programs have default options, and would stop if a permanent failure held its key without HoldOnFailure.

func TestBadMessageDoesNotStopASequentialService(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{},
			subscribe.To("placed", refusingBad(j), subscribe.Sequential("orders")), subscribe.To("paid", refusingBad(j), subscribe.Sequential("orders")))
		for _, m := range []cap.Outgoing{{Topic: "placed", Msg: "bad"}, {Topic: "placed", Msg: []int{1}}, {Topic: "paid", Msg: "paid"}, {Topic: "placed", Msg: "placed"}} {
			testrig.MustDo(t, r.PublishMany(t.Context(), cap.NoTx, m))
			testrig.Elapse(time.Second)
		}
		testrig.Elapse(time.Hour)
		j.Is(t, "bad", "paid", "placed")
	})
}

func TestBadOccurrenceDoesNotStopAScheduleWithAKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		opts := cap.Options{Schedules: []cap.Schedule{{Name: "report", Topic: "t", Every: time.Minute, Key: "report"}}}
		testrig.Running(t, opts, subscribe.To("t", func(ctx context.Context, _ *cap.Message) error {
			if len(j.All()) == 0 {
				return refusingBad(j)(ctx, "bad")
			}
			return j.Handler(ctx, "good")
		}, subscribe.Ordered()))
		testrig.Elapse(3*time.Minute + 30*time.Second)
		j.Is(t, "bad", "good", "good")
	})
}

func TestBadMessageDoesNotStopTheQueueOfItsCustomer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		deliver := func(ctx context.Context, s string) error {
			if s == "bad" {
				return errors.New("the endpoint answers 500")
			}
			return j.Handler(ctx, s)
		}
		r := testrig.Running(t, cap.Options{TenantHeader: "customer"},
			subscribe.To("webhook.due", deliver, subscribe.Ordered(), subscribe.Concurrency(16), subscribe.Timeout(30*time.Second)))
		for _, order := range []string{"bad", "next"} {
			testrig.MustDo(t, r.Publish(cap.ContextWithTenant(t.Context(), "acme"), cap.NoTx, "webhook.due", order, cap.WithKey("acme")))
		}
		testrig.Elapse(time.Hour) // for all attempts
		j.Is(t, "next")
	})
}

func TestCallbackCanCompensateUnderTheKeyOfTheFailedMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		var r *testrig.Rig
		opts := cap.Options{FailedThresholdCallback: func(ctx context.Context, _ cap.FailedInfo) {
			if err := r.Publish(ctx, cap.NoTx, "order", "cancel", cap.WithKey("order-17")); err != nil {
				t.Error(err)
			}
		}}
		r = testrig.Running(t, opts, subscribe.To("order", refusingBad(j), subscribe.Ordered()))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "order", "bad", cap.WithKey("order-17")))
		testrig.Elapse(time.Minute)
		j.Is(t, "bad", "cancel")
	})
}
