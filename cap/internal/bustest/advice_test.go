package bustest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/subscribe"
)

// This is the correction in "Two publishers" of docs/ordering.md.
func TestSeparateOrdersLetACreationPassAnEarlyUpdate(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var exists atomic.Bool
		create := func(ctx context.Context, text string) error {
			defer exists.Store(true)
			return j.handle(ctx, text)
		}
		markPaid := func(ctx context.Context, text string) error {
			if !exists.Load() {
				return errors.New("the order does not exist yet")
			}
			return j.handle(ctx, text)
		}
		bus := s.start(nil, subscribe.To("order.placed", create, subscribe.OrderedWith("orders")), subscribe.To("order.paid", markPaid, subscribe.OrderedWith("payments")))
		s.deliver("7", "order.paid 7")
		pass(time.Second)
		s.deliver("7", "order.placed 7")
		pass(time.Minute)
		s.wantCalls(&j, "order.placed 7", "order.paid 7")
		if notes := fmt.Sprint(bus.Health(s.Context()).Notes); strings.Contains(notes, "overtake") {
			s.Errorf("the chosen orders have a warning: %s", notes)
		}
	})
}

func TestAHandlerThatIsNamedAfterItsTopicKeepsItsRetries(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		old := s.start(nil, subscribe.To("order", func(context.Context, string) error { return subscribe.RetryAfter(time.Minute, errors.New("declined")) }))
		s.deliver("", "order 1")
		pass(time.Second)
		s.must(old.Stop(s.Context()))
		var charged, mailed journal
		s.start(nil, subscribe.To("order", charged.handle, subscribe.Name("order")), subscribe.To("order", mailed.handle, subscribe.Name("mail")))
		pass(5 * time.Minute)
		s.wantCalls(&charged, "order 1")
		s.wantCalls(&mailed)
	})
}
