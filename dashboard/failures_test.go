package dashboard_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/capbus/gocap/subscribe"
)

func TestTwoSubscriptionsOfAGroupFailAndAreRetriedApart(t *testing.T) {
	t.Parallel()
	reject := func(context.Context, order) error { return subscribe.Reject(errors.New("closed")) }
	inSiteWith(t, []subscribe.Subscription{
		subscribe.To("order.placed", reject, subscribe.Group("stock"), subscribe.Name("reserve")),
		subscribe.To("order.placed", reject, subscribe.Group("stock"), subscribe.Name("forecast")),
	}, func(s *site) {
		s.get("message?box=published&id="+s.publish(order{}), "subscription reserve", "subscription forecast")
		cards := s.get("failures", "subscription reserve", "subscription forecast")
		s.get(s.find(cards, "confirm?action=retry"), `id="count">1<`)
	})
}

func TestBacklogIncludesRetriesOnEveryPage(t *testing.T) {
	t.Parallel()
	fail := func(context.Context, order) error { return errors.New("closed") }
	inSiteWith(t, []subscribe.Subscription{subscribe.To("order.placed", fail, subscribe.Group("stock"))}, func(s *site) {
		s.publish(order{})
		time.Sleep(10 * time.Second)
		s.get("", "Backlog<strong>1<", "Retrying<strong>1<")
		s.get("subscriptions", `"Backlog"><strong>1<`)
	})
}
