package sqs

import (
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/transport/internal/broker"
)

// probeWithinQuota repeats a throttled probe for a while, because giving up means sending its messages again.
func (t *Transport) probeWithinQuota(ctx context.Context, s subscription) (err error) {
	quota := throttle{until: time.Now().Add(maxThrottled)}
	_ = quota.repeat(ctx, func() error {
		if err = t.probe(ctx, s); kindOf(err) == throttled && !t.cfg.AllowLoss {
			return broker.Throttled(err)
		}
		return nil
	})
	return err
}

// needsAnswer reports whether the error of a probe keeps messages in the outbox.
func (t *Transport) needsAnswer(ctx context.Context, err error) bool {
	kind := kindOf(err)
	return !t.cfg.AllowLoss && (kind == throttled || kind == outage && ctx.Err() == nil)
}

// awaitAnswer holds up a route until a probe is answered, and returns the result of its messages.
// The caller holds the route's lock.
func (t *Transport) awaitAnswer(r *route, err error) error {
	mark := broker.Busy
	if kindOf(err) == throttled {
		mark = broker.Throttled
	}
	r.unanswered = mark(fmt.Errorf("check that the SNS topic %s has a subscription: %w", r.topic, err))
	r.askAgain = time.Now().Add(t.cfg.cacheAge() + jitter(t.cfg.cacheAge()/4))
	return r.unanswered
}

// checkAnswers returns a result of Send while the probes of a route have no answer. Without it, each
// attempt to send would leave a copy.
func (t *Transport) checkAnswers(ctx context.Context, r *route, target subscription) error {
	r.mu.Lock()
	result := r.unanswered
	due := !time.Now().Before(r.askAgain)
	r.mu.Unlock()
	if result == nil || !due {
		return result
	}
	err := t.probe(ctx, target)
	r.mu.Lock()
	defer r.mu.Unlock()
	if t.needsAnswer(ctx, err) {
		return t.awaitAnswer(r, err)
	}
	r.unanswered = nil
	return nil
}
