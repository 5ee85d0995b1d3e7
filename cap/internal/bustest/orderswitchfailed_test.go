package bustest

import (
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestRetryNeedsAConfirmationAfterASwitchAndItsRollback(t *testing.T) {
	t.Parallel()
	for _, wait := range []time.Duration{10 * time.Second, 5 * time.Minute} { // MixedKeys ends between these
		t.Run(wait.String(), func(t *testing.T) {
			t.Parallel()
			inBothSwitches(t, func(s *service, broker func(*cap.Options), before, after subscribe.Option) {
				var j journal
				handle := j.rejectsFirst()
				old := s.start(broker, subscribe.To("a", handle, before))
				s.deliver("k", "a 1")
				pass(time.Second)
				failed := s.received("a")
				s.must(old.Stop(s.Context()))
				next := s.start(broker, subscribe.To("a", handle, after))
				s.deliver("k", "a 2")
				pass(time.Second)
				s.must(next.Stop(s.Context()))
				s.start(broker, subscribe.To("a", handle, before))
				pass(wait)

				res, err := s.operator.Retry(s.Context(), operator.Received, failed.ID)
				s.must(err)
				s.wantError(res.Err(), operator.ErrOvertaken)
				pass(time.Minute)
				s.wantCalls(&j, "a 2")
			})
		})
	}
}

func TestRetryOfAMessageFromAfterASwitchNeedsNoConfirmation(t *testing.T) {
	t.Parallel()
	inBothSwitches(t, func(s *service, broker func(*cap.Options), before, after subscribe.Option) {
		var j journal
		handle := j.rejectsFirst()
		s.must(s.start(broker, subscribe.To("a", handle, before)).Stop(s.Context()))
		s.start(broker, subscribe.To("a", handle, after))
		pass(5 * time.Minute)
		s.deliver("k", "a 1")
		pass(time.Second)

		res, err := s.operator.Retry(s.Context(), operator.Received, s.received("a").ID)
		s.must(err)
		s.must(res.Err())
		pass(time.Minute)
		s.wantCalls(&j, "a 1")
	})
}
