package bustest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestRemovalOfTheFormerSubscriptionGivesUpNoRowThatHasYetToMove(t *testing.T) {
	t.Parallel()
	for _, wait := range []time.Duration{0, 8 * time.Second} { // before and after the new instance takes the handler
		t.Run(fmt.Sprint("after ", wait), func(t *testing.T) {
			t.Parallel()
			inBothOrders(t, func(s *service, before, after []subscribe.Option) {
				var j journal
				later := func(context.Context, string) error { return subscribe.Snooze(time.Minute) }
				old := s.start(quiet, subscribe.To("a", later, before...))
				s.deliver("k", "a 1", "a 2")
				former := operator.SubscriptionID{Group: "test", Subscriber: s.definition().Subscriptions[0].Name}
				s.start(quiet, subscribe.To("a", j.handle, after...))
				s.must(old.Stop(s.Context()))
				pass(wait)
				_, err := s.operator.RemoveSubscription(s.Context(), former, operator.RemoveOptions{})
				s.wantError(err, operator.ErrSubscriptionRuns)
				s.deliver("k", "a 3")
				pass(3 * time.Minute)
				s.wantCalls(&j, "a 1", "a 2", "a 3")
			})
		})
	}
}
