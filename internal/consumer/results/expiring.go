package results

import (
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/diag/condition"
)

// expiringAfter is the number of expiries without a success from which a subscription can be reported.
const expiringAfter = 3

// expiries counts a subscription's expired messages since its last success.
type expiries struct {
	count       int
	first, last time.Time
}

// lasting reports whether the expiries span a period, and have not ceased. Rare messages, such as
// those of a daily schedule, have ceased only after twice their mean interval.
func (e expiries) lasting(period time.Duration) bool {
	span := e.last.Sub(e.first)
	return e.count >= expiringAfter && span >= period && time.Since(e.last) < max(failingFor, 2*span/time.Duration(e.count-1))
}

// MessageExpired is called for each message that is skipped because its lifetime has ended.
func (m *Meter) MessageExpired() {
	m.board.expired.Add(1)
	m.mu.Lock()
	defer m.mu.Unlock()
	e := &m.expiries
	e.count++
	e.last = time.Now()
	if e.count == 1 {
		e.first = e.last
	}
}

func (m *Meter) onlyExpires(period time.Duration) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.expiries.lasting(period)
}

// TakeExpired returns how many messages have expired since the previous call.
func (b *Board) TakeExpired() int64 { return b.expired.Swap(0) }

// Expiring counts the subscriptions of a group whose messages have expired for a period without a success.
func (b *Board) Expiring(group string, period time.Duration) (n int) {
	for _, m := range b.meters {
		if m.group == group && m.onlyExpires(period) {
			n++
		}
	}
	return n
}

// ReviewExpiries warns of the subscriptions that Expiring counts.
func (b *Board) ReviewExpiries(ctx context.Context, period time.Duration) {
	for _, m := range b.meters {
		if m.onlyExpires(period) {
			m.warn(ctx, condition.Expiring, fmt.Sprintf("%s has had no success for at least %s; "+
				"check its errors and backlog, the lifetime, and the clocks of the publisher, its database and this host", condition.Subscription(m.name, m.group), period))
		}
	}
}
