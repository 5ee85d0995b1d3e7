package telemetry

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestGaugesShowABacklogWithoutAnInstanceUntilItIsGivenUp(t *testing.T) {
	t.Parallel()
	nothing := func(context.Context, int) error { return nil }
	opts := options(subscribe.To("other", nothing))
	s := start(t, opts, capotel.Config{CountInterval: time.Nanosecond})
	opts.Registry = &subscribe.Registry{}
	opts.Subscriptions = []subscribe.Subscription{subscribe.To("order", nothing)}
	worker, err := cap.New(opts)
	must(t, err)
	must(t, worker.Start(t.Context()))
	must(t, worker.Stop(t.Context()))
	must(t, s.Publish(t.Context(), cap.NoTx, "order", 1))
	testwait.Eventually(t, "the group is late", func() bool {
		return slices.ContainsFunc(s.values(t, `gocap_backlog_overdue_seconds "billing"`), func(seconds float64) bool { return seconds > 6 })
	})

	op, err := s.Operator()
	must(t, err)
	_, err = op.RemoveSubscription(t.Context(), operator.SubscriptionID{Group: "billing", Subscriber: "order"}, operator.RemoveOptions{})
	must(t, err)
	if failed := s.values(t, `gocap_messages "billing" "failed"`); !slices.Equal(failed, []float64{0}) {
		t.Errorf("the gauge has %v failed messages", failed)
	}
}
