package sqs

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// listingBudget is how many known topics the receivers of a transport list in a RefreshInterval.
// Its senders may list as many. All clients of an account share 30 listings per second.
const listingBudget = 10

// jitter returns a random duration up to d.
func jitter(d time.Duration) time.Duration { return rand.N(d + 1) } //nolint:gosec // it needs no secrecy

// overdue returns a random time in the past, so that instances check their topics in different orders.
func overdue() time.Time { return time.Now().Add(-jitter(time.Hour)) }

func count(m *sync.Map) (n time.Duration) {
	for range m.Range {
		n++
	}
	return n
}

// routeAge returns how long a sender may use a listing.
func (t *Transport) routeAge() time.Duration {
	age := t.cfg.RefreshInterval / listingBudget * max(listingBudget, count(&t.routes))
	return age + jitter(age/4)
}

// recheck makes the checks of a declared queue that are due, and repairs what has disappeared. It
// returns a failure until the check that had it succeeds.
func (t *Transport) recheck(ctx context.Context, q *queue) error {
	return q.locked(ctx, func() error {
		if time.Since(q.prepared) >= t.cfg.RefreshInterval {
			q.prepared = time.Now()
			q.failures[""] = t.prepare(ctx, q, q.patterns, true)
		}
		t.checkNext(ctx, q)
		maps.DeleteFunc(q.failures, func(_ string, err error) bool { return err == nil })
		if len(q.failures) == 0 {
			return nil
		}
		return q.failures[slices.Min(slices.Collect(maps.Keys(q.failures)))]
	})
}

// checkNext checks the subscription that has been due the longest, if the budget allows it.
func (t *Transport) checkNext(ctx context.Context, q *queue) {
	now := time.Now()
	if len(q.due) == 0 || now.Before(q.nextCheck) {
		return
	}
	topic := slices.MinFunc(slices.Collect(maps.Keys(q.due)), func(a, b string) int { return q.due[a].Compare(q.due[b]) })
	if now.Before(q.due[topic]) {
		return
	}
	// Checks are made on a tick, and the wait for it counts towards the next one.
	if tick := now.Add(-t.cfg.RefreshInterval / listingBudget); q.nextCheck.Before(tick) {
		q.nextCheck = now
	}
	q.due[topic] = now.Add(t.cfg.RefreshInterval)
	q.nextCheck = q.nextCheck.Add(t.checkGap(q))
	q.failures[topic] = cmp.Or(t.checkSubscription(ctx, q, topic), t.recordSubscriptions(ctx, q))
}

// checkGap returns the time between two checks of a queue. Its share of the budget is its share of
// the subscriptions, so each of them is checked equally often.
func (t *Transport) checkGap(q *queue) time.Duration {
	var all time.Duration
	for _, other := range t.queues.Range {
		all += count(&other.(*queue).known)
	}
	return t.cfg.RefreshInterval / listingBudget * max(1, all) / max(1, count(&q.known))
}

func (t *Transport) checkSubscription(ctx context.Context, q *queue, topic string) error {
	s, err := t.findSubscription(ctx, q, topic, onceSNS)
	if err != nil {
		return err
	}
	if s != nil {
		t.inspectSubscription(ctx, q, topic, *s)
	} else if err := t.prepare(ctx, q, q.patterns, true); err != nil {
		return err
	} else if err := t.restore(ctx, q, topic); err != nil {
		return err
	}
	t.sawSubscription(q, topic)
	return nil
}

// listForSend returns the subscriptions of a topic. If one is missing that a declared queue has only
// assumed, it restores that first, so that the queue gets the messages.
func (t *Transport) listForSend(ctx context.Context, topic string) (all []subscription, incomplete bool, err error) {
	all, err = t.subscriptions(ctx, topic, retryExceptThrottling)
	if err != nil && kindOf(err) != missing {
		return nil, false, err
	}
	for _, known := range t.queues.Range {
		q := known.(*queue)
		if e, ok := q.known.Load(topic); !ok || e == observed || slices.ContainsFunc(all, q.receives) {
			continue
		}
		incomplete = true
		if err := q.locked(ctx, func() error {
			if !q.subscribed[topic].IsZero() {
				return nil // restored meanwhile
			}
			return t.checkSubscription(ctx, q, topic)
		}); err != nil {
			return nil, true, err
		}
	}
	if incomplete {
		all, err = t.subscriptions(ctx, topic, retryExceptThrottling)
	}
	return all, false, err
}

// knownTarget returns a declared queue that is subscribed to a topic, or zero. The ARN of its
// subscription is unknown.
func (t *Transport) knownTarget(topic string) subscription {
	for _, known := range t.queues.Range {
		q := known.(*queue)
		if e, ok := q.known.Load(topic); ok && e != unverified {
			return subscription{endpoint: q.arn}
		}
	}
	return subscription{}
}

// checkIdle makes the checks that otherwise wait for the next Send of a topic, or for a paused group.
func (t *Transport) checkIdle(ctx context.Context, routes []*route, queues []*queue) {
	_, _ = t.listAll(ctx, slices.DeleteFunc(routes, func(r *route) bool { return !r.needsListing() })) // the next audit lists the rest
	for _, q := range queues {
		if q.receivers.Load() == 0 && q.assumes() {
			_ = q.locked(ctx, func() error { t.checkNext(ctx, q); return nil })
		}
	}
}

// assumes reports whether a subscription has yet to be seen.
func (q *queue) assumes() bool {
	for _, e := range q.known.Range {
		if e != observed {
			return true
		}
	}
	return false
}
