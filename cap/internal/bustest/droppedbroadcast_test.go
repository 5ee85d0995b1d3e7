package bustest

import (
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func (s *service) wantWaiting(topic string, want int) {
	s.Helper()
	rows := 0
	for _, rec := range s.store.Records(storage.Inbox) {
		if rec.Topic == topic && rec.Status != storage.Succeeded {
			rows++
		}
	}
	if rows != want {
		s.Errorf("%d messages of topic %s are stored and not handled, want %d", rows, topic, want)
	}
}

func TestMessagesOfADroppedBroadcastAreDeletedAndNeverLate(t *testing.T) {
	t.Parallel()
	var other journal
	for name, kept := range map[string][]subscribe.Subscription{
		"its group has ended": {subscribe.To("other", other.handle)},
		"its group lives on":  {subscribe.To("other", other.handle, subscribe.Broadcast(other.missed))},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var cache journal
				s.must(s.start(nil, append([]subscribe.Subscription{cache.broadcast()}, kept...)...).Stop(s.Context()))
				pass(time.Minute)
				bus := s.start(nil, kept...)
				s.must(bus.Publish(s.Context(), cap.NoTx, "changed", "old"))
				pass(9 * time.Minute)
				s.wantWaiting("changed", 1)
				h := bus.Health(s.Context())
				stats, err := s.operator.Stats(s.Context())
				s.must(err)
				if !h.OK || len(h.Notes)+len(stats.AbsentBacklogs) > 0 {
					s.Errorf("reasons %q, notes %q, backlogs %+v", h.Reasons, h.Notes, stats.AbsentBacklogs)
				}
				if slices.ContainsFunc(stats.Groups, func(g operator.GroupStats) bool { return g.Overdue > 0 }) ||
					slices.ContainsFunc(h.Groups, func(g gocap.GroupHealth) bool { return g.Unhandled.Overdue > 0 }) {
					s.Errorf("a group is late: %+v, %+v", stats.Groups, h.Groups)
				}

				s.must(bus.Publish(s.Context(), cap.NoTx, "changed", "recent"))
				pass(3 * time.Minute)
				s.wantWaiting("changed", 1)
				cache.take()
				s.start(nil, append([]subscribe.Subscription{cache.broadcast()}, kept...)...)
				pass(time.Minute)
				s.wantWaiting("changed", 0)
				if calls := cache.take(); len(calls) == 0 || slices.Contains(calls, "old") {
					s.Errorf("the instance that has returned got %q", calls)
				}
			})
		})
	}
}

func TestRepliesWithoutAnInstanceAreKept(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var other journal
		s.must(s.start(nil, subscribe.Replies("quoted")).Stop(s.Context()))
		pass(time.Minute)
		s.must(s.start(nil, subscribe.To("other", other.handle)).Publish(s.Context(), cap.NoTx, "quoted", "1"))
		pass(15 * time.Minute)
		s.wantWaiting("quoted", 1)
	})
}
