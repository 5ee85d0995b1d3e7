package harness

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

// StuckSaga is the saga "checkout", whose step "payment" refuses and whose step "stock"
// cannot be compensated until it is Fixed.
type StuckSaga struct {
	Fixed    atomic.Bool
	Released atomic.Int64
}

func (*StuckSaga) definition() saga.Definition[string] {
	id := func(id string) string { return id }
	return saga.Definition[string]{Name: "checkout", Steps: []saga.Step[string]{
		{Name: "stock", Action: saga.Send("reserve", id), Compensate: saga.Send("release", id)},
		{Name: "payment", Action: saga.Send("charge", id)},
		{Name: "shipping", Action: saga.Send("ship", id)},
	}}
}

// Subscriptions returns the coordinator and the participants, in the group "third".
func (s *StuckSaga) Subscriptions() []subscribe.Subscription {
	group := subscribe.Group("third")
	return []subscribe.Subscription{
		s.definition().Coordinator(group),
		saga.Participant("reserve", func(context.Context, string) error { return nil }, group),
		saga.Participant("charge", func(context.Context, string) error { return saga.Refuse("card declined") }, group),
		saga.Participant("release", func(context.Context, string) error {
			if !s.Fixed.Load() {
				return subscribe.Reject(errors.New("the warehouse is closed"))
			}
			s.Released.Add(1)
			return nil
		}, group),
	}
}

// StartRunning starts a saga without waiting for it.
func (s *StuckSaga) StartRunning(tb testing.TB, bus *cap.Bus, id string) {
	tb.Helper()
	_, err := s.definition().Start(tb.Context(), bus, cap.NoTx, id, id)
	Must(tb, err)
}

// Start starts a saga and waits until it needs attention.
func (s *StuckSaga) Start(tb testing.TB, bus *cap.Bus, id string) {
	tb.Helper()
	s.StartRunning(tb, bus, id)
	if state, err := s.definition().Wait(tb.Context(), bus, id); !errors.Is(err, saga.ErrNeedsAttention) {
		tb.Fatalf("%+v, %v", state, err)
	}
}
