package dashboard_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestOverviewNamesABacklogWithoutAnInstanceUntilItIsGivenUp(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		opts := s.bus.Options()
		opts.Registry = &subscribe.Registry{}
		opts.Subscriptions = append(slices.Clip(opts.Subscriptions), subscribe.To("order.*", func(context.Context, order) error { return nil }, subscribe.Group("mail")))
		worker, err := cap.New(opts)
		must(s.T, err)
		must(s.T, worker.Start(s.Context()))
		must(s.T, worker.Stop(s.Context()))
		s.publish(order{})
		s.publish(order{})
		time.Sleep(time.Minute)
		s.get("", "No problems found")

		time.Sleep(5 * time.Minute)
		s.get("", "Needs attention", "Subscription order.* of group mail has no instance", ": 2. Start an instance that has it, or remove it")
		s.wantAbsent("", "mail has messages that have been due")

		_, err = s.op.RemoveSubscription(s.Context(), operator.SubscriptionID{Group: "mail", Subscriber: "order.*"}, operator.RemoveOptions{})
		must(s.T, err)
		time.Sleep(time.Minute)
		s.get("", "No problems found")
		for _, page := range []string{"", "subscriptions", "map"} {
			s.wantAbsent(page, `class="alarm"`, "badge failed", "badge bad")
		}
	})
}
