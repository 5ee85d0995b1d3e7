package memqueue

import (
	"context"
	"sync"
	"time"

	"github.com/capbus/gocap/transport"
)

// Faults make a Queue misbehave, for tests. The zero value is a healthy broker.
type Faults struct {
	// Refuse is called for every sent message; an error becomes that message's result. It
	// may block, and must not modify the message.
	Refuse func(m *transport.Message) error
	// SendDelay delays messages before they reach their groups.
	SendDelay time.Duration
	// ConfirmDelay delays the confirmation after the last ack. A Send that ends meanwhile
	// has an unknown outcome.
	ConfirmDelay time.Duration
}

// SetFaults replaces the faults of all Sends that begin from now on.
func (q *Queue) SetFaults(f Faults) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.faults = f
}

// beforeRouting applies the faults that come before the groups see anything,
// and returns one error per message.
func (f Faults) beforeRouting(ctx context.Context, s *sending, msgs []*transport.Message) []error {
	refused := make([]error, len(msgs))
	if f.SendDelay > 0 {
		t := time.NewTimer(f.SendDelay)
		defer t.Stop()
		select {
		case <-t.C:
		case <-s.done:
		case <-ctx.Done():
		}
	}
	if f.Refuse != nil {
		for i, m := range msgs {
			refused[i] = f.Refuse(m)
		}
	}
	return refused
}

// HoldConfirms withholds confirmations from senders until release is called. Messages
// are still delivered.
func (q *Queue) HoldConfirms() (release func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.holds++
	return sync.OnceFunc(q.releaseConfirms)
}

func (q *Queue) releaseConfirms() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.holds--
	if q.holds > 0 {
		return
	}
	for s := range q.sendings {
		for _, m := range s.msgs {
			if len(m.items) > 0 && m.open == 0 {
				m.answer(nil)
			}
		}
	}
}

// Disconnect simulates an outage until Reconnect: Send and Receive return
// ErrUnavailable, and Ack and Nack fail. As on a real broker, queues are kept, so
// unconfirmed messages may still arrive and unacknowledged ones are redelivered.
func (q *Queue) Disconnect() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.down {
		return
	}
	q.down = true
	for s := range q.sendings {
		for _, m := range s.msgs {
			m.keep()
		}
		s.answerAll(errDisconnected)
	}
	for _, g := range q.groups {
		g.stopLinger()
		for r := range g.receivers {
			delete(g.receivers, r)
			r.group = nil
			r.giveBack()
			r.lose(errDisconnected)
		}
	}
}

// keep makes the copies of an unanswered message outlive its Send.
func (m *sent) keep() {
	if m.answered {
		return
	}
	for _, it := range m.items {
		it.kept = true
	}
}

// Reconnect ends the outage. Existing groups are kept until Receive is called again.
func (q *Queue) Reconnect() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.down = false
}
