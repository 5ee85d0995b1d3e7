package consumer

import (
	"context"
	"fmt"
	"time"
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

// MessageExpired implements attempt.Subscription.
func (rt *route) MessageExpired() {
	rt.group.c.expired.Add(1)
	rt.failures.mu.Lock()
	defer rt.failures.mu.Unlock()
	e := &rt.failures.expiries
	e.count, e.last = e.count+1, time.Now()
	if e.count == 1 {
		e.first = e.last
	}
}

func (rt *route) onlyExpires(period time.Duration) bool {
	rt.failures.mu.Lock()
	defer rt.failures.mu.Unlock()
	return rt.failures.expiries.lasting(period)
}

// TakeExpired returns how many messages have expired since the previous call.
func (c *Consumer) TakeExpired() int64 { return c.expired.Swap(0) }

// Expiring counts the subscriptions of one of Groups whose messages have expired for a period without a success.
func (c *Consumer) Expiring(group string, period time.Duration) (n int) {
	for _, rt := range c.group(group).routes {
		if rt.onlyExpires(period) {
			n++
		}
	}
	return n
}

// ReviewExpiries warns of the subscriptions that Expiring counts.
func (c *Consumer) ReviewExpiries(ctx context.Context, period time.Duration) {
	for _, rt := range c.queues {
		if rt.onlyExpires(period) {
			c.warn(ctx, "the messages of a subscription keep expiring", rt.LogKey(), fmt.Sprintf("subscription %s of group %s has had no success for at least %s; "+
				"check its errors and backlog, the lifetime, and the clocks of the publisher, its database and this host", rt.Name, rt.Group, period))
		}
	}
}
