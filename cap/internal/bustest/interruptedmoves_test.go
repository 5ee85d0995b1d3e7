package bustest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// move has the releases of a program whose handler of "a" changes its order while its messages wait.
type move struct {
	*service

	handled journal
	sent    []string
}

func inMove(t *testing.T, name string, test func(*move)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		inService(t, func(s *service) {
			m := &move{service: s}
			test(m)
			pass(10 * time.Minute)
			s.wantCalls(&m.handled, m.sent...)
		})
	})
}

// release starts an instance. Each release has the orders "first" and "second".
func (m *move) release(order subscribe.Option) *cap.Bus {
	handle := func(ctx context.Context, text string) error {
		time.Sleep(3 * time.Second)
		return m.handled.handle(ctx, text)
	}
	return m.start(m.slowMoves, subscribe.To("a", handle, order),
		subscribe.To("b", handle, subscribe.OrderedWith("first")), subscribe.To("c", handle, subscribe.OrderedWith("second")))
}

// slowMoves lets an instance move one row a second, so that a test can interrupt it.
func (m *move) slowMoves(o *cap.Options) {
	hooks := faultstore.Hooks{
		Before: func(_ context.Context, c faultstore.Call) error {
			if c.Method == "Relabel" {
				time.Sleep(time.Second)
			}
			return nil
		},
		List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
			p.Limit = 1
			return m.store.List(ctx, f, p)
		},
	}
	o.Storage = faultstore.Wrap(m.store, hooks)
}

func (m *move) send(count int) {
	first := len(m.sent)
	for n := range count {
		m.sent = append(m.sent, fmt.Sprint("a ", first+n))
	}
	m.deliver("k", m.sent[first:]...)
}

// begin returns an instance that has moved some of the messages.
func (m *move) begin(from, to subscribe.Option) *cap.Bus {
	old := m.release(from)
	m.send(60)
	next := m.release(to)
	m.must(old.Stop(m.Context()))
	pass(12 * time.Second)
	if waiting := m.waiting(); len(waiting) != 2 {
		m.Fatalf("got the waiting messages %q, want some in two subscriptions", waiting)
	}
	return next
}

func TestReleaseThatInterruptsAMoveOvertakesNothing(t *testing.T) {
	t.Parallel()
	own, first, second := subscribe.Ordered(), subscribe.OrderedWith("first"), subscribe.OrderedWith("second")
	for name, c := range map[string]struct{ from, to, last subscribe.Option }{
		"a rollback into an order":   {first, own, first},
		"a rollback out of an order": {own, first, own},
		"a third release":            {own, first, second},
	} {
		inMove(t, name+" beside the mover", func(m *move) {
			next := m.begin(c.from, c.to)
			m.release(c.last)
			pass(10 * time.Second)
			m.must(next.Stop(m.Context()))
			m.send(3)
		})
		inMove(t, name+" after the mover", func(m *move) {
			m.must(m.begin(c.from, c.to).Stop(m.Context()))
			m.release(c.last)
			m.send(3)
		})
	}
}

func TestUnorderedReleaseThatInterruptsAMoveGetsEachMessageOnce(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		m := &move{service: s}
		s.must(m.begin(subscribe.Ordered(), subscribe.OrderedWith("first")).Stop(s.Context()))
		m.release(subscribe.Unordered())
		m.send(3)
		pass(10 * time.Minute)
		if got := slices.Sorted(slices.Values(m.handled.take())); !slices.Equal(got, slices.Sorted(slices.Values(m.sent))) {
			s.Errorf("got the calls %q, want each of %q", got, m.sent)
		}
	})
}

func TestScanMovesNoRowAheadOfOneThatItHasPassed(t *testing.T) {
	t.Parallel()
	inMove(t, "the former instance stops during the scan", func(m *move) {
		stuck := func(context.Context, string) error { return subscribe.Snooze(time.Minute) }
		lastOfB := m.start(nil, subscribe.To("b", stuck, subscribe.OrderedWith("second"))) // it receives, so the rows of "a" have no owner
		lastOfA := m.start(nil, subscribe.To("a", stuck, subscribe.OrderedWith("first")))
		m.send(3)
		for n := range 20 {
			m.deliver("k", fmt.Sprint("b ", n))
		}
		m.send(3)
		m.must(lastOfB.Stop(m.Context()))
		m.start(m.slowMoves, subscribe.To("a", m.handled.handle), subscribe.To("b", new(journal).handle))
		pass(3 * time.Second)
		m.must(lastOfA.Stop(m.Context()))
	})
}

func TestAnotherRoleOvertakesNothingWhileAMoveHasNoInstance(t *testing.T) {
	t.Parallel()
	inMove(t, "the mover returns", func(m *move) {
		m.start(m.slowMoves, subscribe.To("web", new(journal).handle))
		m.must(m.begin(subscribe.OrderedWith("first"), subscribe.Ordered()).Stop(m.Context()))
		pass(time.Minute)
		var sending sync.WaitGroup
		sending.Go(func() { m.send(3) })
		pass(time.Minute)
		m.release(subscribe.Ordered())
		sending.Wait()
	})
}

func TestAnotherRoleLearnsThatARoleReturnsWithAMovedHandler(t *testing.T) {
	t.Parallel()
	inMove(t, "its messages continue", func(m *move) {
		m.start(nil, subscribe.To("web", new(journal).handle))
		old := m.start(nil, subscribe.To("a", m.handled.handle, subscribe.OrderedWith("first")))
		next := m.start(nil, subscribe.To("a", m.handled.handle))
		m.must(next.Stop(m.Context()))
		m.must(old.Stop(m.Context()))
		pass(time.Minute + 1500*time.Millisecond)
		m.deliver("k", "web") // it reads the definition
		var sending sync.WaitGroup
		sending.Go(func() {
			for range 10 {
				pass(300 * time.Millisecond)
				m.send(1)
			}
		})
		m.start(nil, subscribe.To("a", m.handled.handle))
		sending.Wait()
	})
}

func TestTwoRolesThatEachMoveAHandlerKeepReceiving(t *testing.T) {
	t.Parallel()
	inMove(t, "both are in their rollouts", func(m *move) {
		m.queue = memqueue.New(memqueue.Config{Linger: time.Hour}) // like a broker, it keeps the bindings
		var billed journal
		m.start(nil, subscribe.To("bill", billed.handle, subscribe.OrderedWith("bills")))
		old := m.release(subscribe.OrderedWith("first"))
		m.send(30)
		m.start(nil, subscribe.To("bill", billed.handle))
		m.release(subscribe.Ordered())
		m.send(3)
		m.deliver("k", "bill 1", "bill 2")
		pass(3 * time.Second)
		m.wantCalls(&billed, "bill 1", "bill 2")

		m.must(old.Stop(m.Context()))
		pass(7 * time.Second)
		m.deliver("k", "bill 3")
		pass(3 * time.Second)
		m.wantCalls(&billed, "bill 3")
	})
}

func TestTwoReleasesThatEachMoveAHandlerKeepReceiving(t *testing.T) {
	t.Parallel()
	inMove(t, "each has a handler where the first release had it", func(m *move) {
		own, shared := subscribe.Ordered(), subscribe.OrderedWith("shared")
		release := func(a, b subscribe.Option) *cap.Bus {
			return m.start(nil, subscribe.To("a", m.handled.handle, a), subscribe.To("b", m.handled.handle, b))
		}
		first := release(shared, shared)
		superseded := release(own, shared)
		release(shared, own)
		m.send(3)
		m.must(first.Stop(m.Context()))
		m.send(3)
		pass(time.Minute) // both instances poll the order, and one that lacks the topic puts a row back for a random time
		m.wantCalls(&m.handled, m.sent...)
		m.sent = nil
		m.must(superseded.Stop(m.Context()))
		m.deliver("k", "b 1")
		pass(20 * time.Second)
		m.wantCalls(&m.handled, "b 1")
	})
}
