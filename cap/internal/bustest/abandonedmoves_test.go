package bustest

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// direction is that of a move. The handler of "a" ends up in the subscription with the name target.
type direction struct {
	from, to subscribe.Option
	target   string
}

func inBothDirections(t *testing.T, test func(*move, direction)) {
	t.Helper()
	own, shared := subscribe.Ordered(), subscribe.OrderedWith("first")
	inMove(t, "into an order", func(m *move) { test(m, direction{own, shared, "first"}) })
	inMove(t, "out of an order", func(m *move) { test(m, direction{shared, own, "a"}) })
}

// waiting returns the unfinished messages by subscription.
func (m *move) waiting() map[string][]string {
	m.Helper()
	f := operator.Filter{Box: operator.Received, States: []operator.State{storage.StateScheduled, storage.StateRetrying}}
	l, err := m.operator.List(m.Context(), f, operator.Page{})
	m.must(err)
	ids := map[string][]string{}
	for _, row := range l.Messages {
		ids[row.Subscriber] = append(ids[row.Subscriber], row.MessageID)
	}
	return ids
}

func TestAnotherRoleReceivesAndFinishesAnAbandonedMove(t *testing.T) {
	t.Parallel()
	inBothDirections(t, func(m *move, d direction) {
		m.must(m.begin(d.from, d.to).Stop(m.Context()))
		var served journal
		m.start(nil, subscribe.To("web", served.handle))
		m.deliver("k", "web 1")
		pass(time.Second)
		m.wantCalls(&served, "web 1")
		pass(15 * time.Second)
		if waiting := m.waiting(); len(waiting) != 1 || len(waiting[d.target]) == 0 || m.definition().HasArrivals() {
			m.Errorf("got the waiting messages %q, want all in %s, and no arrival in %+v", waiting, d.target, m.definition())
		}
		m.release(d.to)
	})
}

func TestNewVersionThatTakesBackAMoveGetsEachMessageOnce(t *testing.T) {
	t.Parallel()
	inBothDirections(t, func(m *move, d direction) {
		m.must(m.begin(d.from, d.to).Stop(m.Context()))
		m.start(func(o *cap.Options) { o.Version, o.AlsoVersions = "v2", []string{"v1"} },
			subscribe.To("a", m.handled.handle, d.from), subscribe.To("b", m.handled.handle, subscribe.OrderedWith("first")))
		m.send(3)
		pass(10 * time.Minute)
		if got := slices.Sorted(slices.Values(m.handled.take())); !slices.Equal(got, slices.Sorted(slices.Values(m.sent))) {
			m.Errorf("got the calls %q, want each of %q", got, m.sent)
		}
		m.sent = nil
	})
}

// outage controls an instance's storage and its handler, which snoozes until it is ready.
type outage struct{ cutOff, metadataLags, ready atomic.Bool }

// abandonDuringOutage lets a release move some messages and stop, while the former release is cut off from the database.
func (m *move) abandonDuringOutage(d direction, snooze time.Duration) *outage {
	o := new(outage)
	hooks := faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
		if o.cutOff.Load() || o.metadataLags.Load() && c.Method == "Entries" {
			return errors.New("no route to the database")
		}
		return nil
	}}
	handle := func(ctx context.Context, text string) error {
		if !o.ready.Load() {
			return subscribe.Snooze(snooze)
		}
		return m.handled.handle(ctx, text)
	}
	m.start(func(opts *cap.Options) { opts.Storage = faultstore.Wrap(m.store, hooks) }, subscribe.To("a", handle, d.from))
	m.send(30)
	next := m.start(m.slowMoves, subscribe.To("a", handle, d.to))
	o.cutOff.Store(true)
	for len(m.waiting()[d.target]) < 5 {
		pass(time.Second)
	}
	m.must(next.Stop(m.Context()))
	return o
}

func TestInstanceThatWasCutOffTakesBackAnAbandonedMove(t *testing.T) {
	t.Parallel()
	inBothDirections(t, func(m *move, d direction) {
		o := m.abandonDuringOutage(d, time.Minute)
		o.cutOff.Store(false)
		pass(10 * time.Second) // it reads the definition
		o.ready.Store(true)
		m.send(3)
	})
}

func TestInstanceThatWasCutOffRunsNoRowBeforeItKnowsOfAMove(t *testing.T) {
	t.Parallel()
	inBothDirections(t, func(m *move, d direction) {
		o := m.abandonDuringOutage(d, time.Second)
		o.ready.Store(true)
		o.metadataLags.Store(true)
		o.cutOff.Store(false)
		pass(5 * time.Second)
		o.metadataLags.Store(false)
	})
}

func TestReleaseThatDropsAMovingHandlerKeepsReceiving(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		m := &move{service: s}
		s.must(m.begin(subscribe.OrderedWith("first"), subscribe.Ordered()).Stop(s.Context()))
		var remaining journal
		s.start(nil, subscribe.To("b", remaining.handle, subscribe.OrderedWith("first")))
		s.deliver("k", "b 1")
		pass(5 * time.Second)
		s.wantCalls(&remaining, "b 1")
	})
}
