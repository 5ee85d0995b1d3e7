package bustest

import (
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/diag/condition"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestRepublishedMessageReplacesItsHeldRowAfterASwitch(t *testing.T) {
	t.Parallel()
	for key, want := range map[string][]string{"k": {"a 1 corrected", "a 2"}, "other": nil} {
		t.Run("with the key "+key, func(t *testing.T) {
			t.Parallel()
			inBothSwitches(t, func(s *service, broker func(*cap.Options), before, after subscribe.Option) {
				var j journal
				handle := j.rejectsFirst()
				id := cap.NewID()
				old := s.start(broker, subscribe.To("a", handle, before, subscribe.HoldOnFailure()))
				s.must(old.Publish(s.as("acme"), cap.NoTx, "a", "a 1", cap.WithKey("k"), cap.WithID(id)))
				pass(time.Second)
				s.must(old.Stop(s.Context()))
				next := s.start(broker, subscribe.To("a", handle, after, subscribe.HoldOnFailure()))
				s.must(next.Publish(s.as("acme"), cap.NoTx, "a", "a 2", cap.WithKey("k")))
				pass(10 * time.Second)
				s.wantCalls(&j)

				_, err := s.operator.Delete(s.Context(), operator.Published, id)
				s.must(err)
				s.must(next.Publish(s.as("acme"), cap.NoTx, "a", "a 1 corrected", cap.WithKey(key), cap.WithID(id)))
				pass(time.Minute)
				s.wantCalls(&j, want...)
			})
		})
	}
}

func TestSwitchedOrderWarnsOfTheHeldRowThatItWaitsFor(t *testing.T) {
	t.Parallel()
	inBothSwitches(t, func(s *service, broker func(*cap.Options), before, after subscribe.Option) {
		var j journal
		handle := j.rejectsFirst()
		old := s.start(broker, subscribe.To("a", handle, before, subscribe.HoldOnFailure()))
		s.deliver("k", "a 1")
		pass(time.Second)
		held := s.received("a")
		s.must(old.Stop(s.Context()))
		next := s.start(broker, subscribe.To("a", handle, after, subscribe.HoldOnFailure()))
		s.deliver("k", "a 2")
		pass(2 * time.Minute)
		wantText(s, next.Health(s.Context()).Notes, string(condition.EarlierRows))

		res, err := s.operator.Retry(s.Context(), operator.Received, held.ID)
		s.must(err)
		s.must(res.Err())
		pass(time.Minute)
		s.wantCalls(&j, "a 1", "a 2")
	})
}
