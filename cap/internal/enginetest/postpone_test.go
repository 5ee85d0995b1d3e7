package enginetest

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestAPostponedCallbackIsRepeated(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]subscribe.Option{
		"plain": nil, "ordered": {subscribe.Ordered()}, "held": {subscribe.Ordered(), subscribe.HoldOnFailure()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const outage = 90
				back := time.Now().Add(outage * time.Second)
				marked := testrig.NewJournal()
				var calls atomic.Int64
				r := testrig.Running(t, cap.Options{StallTimeout: time.Minute, FailedThresholdCallback: func(ctx context.Context, info cap.FailedInfo) {
					calls.Add(1)
					if time.Now().After(back) {
						marked.Add(info.Message.Headers[transport.HeaderKey])
					} else if !cap.PostponeCallback(ctx) {
						t.Error("the callback cannot be postponed")
					}
				}}, subscribe.To("order", func(context.Context, string) error { return subscribe.Reject(nil) }, opts...))
				orders := testrig.Names("order", 20)
				for _, order := range orders {
					testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "order", order, cap.WithKey(order)))
				}
				testrig.Elapse(80 * time.Second)
				if got := r.Health(t.Context()).Reasons; !testrig.AnyHas(got, "FailedThresholdCallback", "postponed") {
					t.Errorf("reasons during the outage: %q", got)
				}
				testrig.Elapse(time.Minute)
				if got := r.Health(t.Context()); !got.OK || !slices.Equal(marked.Sorted(), orders) {
					t.Errorf("reasons %q, marked %q", got.Reasons, marked.Sorted())
				}
				if each := int(calls.Load()) / len(orders); each > 3*outage {
					t.Errorf("%d calls for each message in %d polls", each, outage)
				}
			})
		})
	}
}

func TestPostponedCallbacksDelayNoRetry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		handled := testrig.NewJournal()
		postpone := func(ctx context.Context, _ cap.FailedInfo) { cap.PostponeCallback(ctx) }
		r := testrig.Running(t, cap.Options{BatchSize: 10, FailedThresholdCallback: postpone}, subscribe.To("order", func(ctx context.Context, body string) error {
			if body != "good" {
				return subscribe.Reject(nil)
			}
			if info, _ := cap.InfoFromContext(ctx); info.Attempt == 1 {
				return subscribe.RetryAfter(2*time.Second, errors.New("not yet"))
			}
			return handled.Handler(ctx, body)
		}))
		for _, body := range append(testrig.Names("bad", 1200), "good") {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "order", body))
		}
		testrig.Elapse(10 * time.Second)
		if len(handled.All()) != 1 {
			t.Error("the retry waits behind the callbacks")
		}
	})
}
