package bustest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/subscribe"
)

// staysHealthy checks the buses now, and then once a second.
func (s *service) staysHealthy(d time.Duration, buses ...*cap.Bus) {
	s.Helper()
	for begun := time.Now(); time.Since(begun) < d; pass(time.Second) {
		for _, bus := range buses {
			if h := bus.Health(s.Context()); !h.OK {
				s.Fatalf("after %s, the reasons are %q", time.Since(begun), h.Reasons)
			}
		}
	}
}

func TestResumeIsNoStallBeforeTheInstanceHasNoticedIt(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var mail journal
		bus := s.start(nil, inShop("mail", mail.handle))
		s.pauseMail()
		sent := s.publishNumbers(bus, 1)
		pass(10 * time.Minute)
		_, err := s.operator.ResumeSubscription(s.Context(), mailID())
		s.must(err)
		s.staysHealthy(2*metadata.SyncInterval, bus)
		s.wantCalls(&mail, sent...)
	})
}

func TestOrderedBacklogAboveItsLimitIsAStallOnlyWhileItDoesNotShrink(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var mail, charge journal
		repaired := time.Now().Add(3 * time.Minute)
		send := func(ctx context.Context, text string) error {
			if text == "200" && time.Now().Before(repaired) {
				return subscribe.Snooze(time.Second)
			}
			time.Sleep(300 * time.Millisecond)
			return mail.handle(ctx, text)
		}
		subs := []subscribe.Subscription{inShop("mail", send, subscribe.Ordered()), inShop("charge", charge.handle)}
		first := s.start(lowBacklogLimits, subs...)
		second := s.start(lowBacklogLimits, subs...)
		s.pauseMail()
		sent := s.publishNumbers(first, 500)
		pass(10 * time.Second)
		s.resumeMail()
		publisher := s.start(nil) // its sending does stall, because memqueue stores nothing for a group that has stopped receiving
		sent = append(sent, s.publishNumbers(publisher, 10)...)

		s.staysHealthy(45*time.Second, first, second)
		if charged := len(charge.take()); charged != len(sent) {
			s.Errorf("%d of %d messages are charged while the backlog shrinks", charged, len(sent))
		}
		more := s.publishNumbers(publisher, 400) // more than are finished before the key is blocked, plus the room of one limit
		sent = append(sent, more...)
		pass(time.Minute)
		wantText(s, slices.Concat(first.Health(s.Context()).Notes, second.Health(s.Context()).Notes), "group shop has stopped receiving")
		wantText(s, slices.Concat(first.Health(s.Context()).Reasons, second.Health(s.Context()).Reasons), "repair the messages that block their keys")
		pass(6 * time.Minute)
		s.wantCalls(&mail, sent...)
		if charged := len(charge.take()); charged != len(more) {
			s.Errorf("%d of %d messages are charged", charged, len(more))
		}
	})
}
