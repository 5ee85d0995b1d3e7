package dashboard_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestReplacedMessageSaysWhyItWasSkipped(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		own := s.bus.Options()
		reindex := subscribe.To("order.placed", func(context.Context, order) error {
			time.Sleep(time.Second)
			return nil
		}, subscribe.Group("search"), subscribe.Ordered(), subscribe.LatestOnly())
		other, err := cap.New(cap.Options{
			Storage: own.Storage, Transport: own.Transport, Logger: own.Logger, Registry: &subscribe.Registry{}, Subscriptions: []subscribe.Subscription{reindex},
		})
		must(s.T, err)
		must(s.T, other.Start(s.Context()))
		for range 3 {
			s.publish(order{}, cap.WithKey("k"))
		}
		time.Sleep(time.Minute)
		must(s.T, other.Stop(s.Context()))

		s.get("messages?box=received&group=search", "badge replaced")
		l, err := s.op.List(s.Context(), operator.Filter{Box: operator.Received, Group: "search"}, operator.Page{})
		must(s.T, err)
		page := s.get("message?box=received&id="+l.Messages[1].ID, "A later message with its key was handled in its place.")
		if strings.Contains(page, "Error of an earlier attempt") {
			t.Error("the note is shown as an error")
		}
	})
}
