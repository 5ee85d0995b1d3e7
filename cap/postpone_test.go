package cap_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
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
				marked := newJournal()
				var calls atomic.Int64
				r := running(t, cap.Options{StallTimeout: time.Minute, FailedThresholdCallback: func(ctx context.Context, info cap.FailedInfo) {
					calls.Add(1)
					if time.Now().After(back) {
						marked.add(info.Message.Headers[transport.HeaderKey])
					} else if !cap.PostponeCallback(ctx) {
						t.Error("the callback cannot be postponed")
					}
				}}, subscribe.To("order", func(context.Context, string) error { return subscribe.Reject(nil) }, opts...))
				orders := names("order", 20)
				for _, order := range orders {
					mustDo(t, r.Publish(t.Context(), cap.NoTx, "order", order, cap.WithKey(order)))
				}
				elapse(80 * time.Second)
				if got := r.Health(t.Context()).Reasons; !anyHas(got, "FailedThresholdCallback", "postponed") {
					t.Errorf("reasons during the outage: %q", got)
				}
				elapse(time.Minute)
				if got := r.Health(t.Context()); !got.OK || !slices.Equal(marked.sorted(), orders) {
					t.Errorf("reasons %q, marked %q", got.Reasons, marked.sorted())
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
		handled := newJournal()
		postpone := func(ctx context.Context, _ cap.FailedInfo) { cap.PostponeCallback(ctx) }
		r := running(t, cap.Options{BatchSize: 10, FailedThresholdCallback: postpone}, subscribe.To("order", func(ctx context.Context, body string) error {
			if body != "good" {
				return subscribe.Reject(nil)
			}
			if info, _ := cap.InfoFromContext(ctx); info.Attempt == 1 {
				return subscribe.RetryAfter(2*time.Second, errors.New("not yet"))
			}
			return handled.handler(ctx, body)
		}))
		for _, body := range append(names("bad", 1200), "good") {
			mustDo(t, r.Publish(t.Context(), cap.NoTx, "order", body))
		}
		elapse(10 * time.Second)
		if len(handled.all()) != 1 {
			t.Error("the retry waits behind the callbacks")
		}
	})
}
