package simulation

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

const (
	retriedTopic    = "retried" // also the name of its group
	retriedAttempts = 4
	// retryInterval is that of all subscriptions without an option for their waits, unless the bus has the default.
	retryInterval        = 2 * time.Second
	defaultRetryInterval = time.Minute
)

// drawKeyRetries leaves the bus its default waits, and publishes a message with a key that fails until its last attempt.
// It needs a scenario in which the other subscriptions can set their own waits.
func (sc *scenario) drawKeyRetries(d dice) {
	hasBreaker := slices.ContainsFunc(sc.subscriptions, func(s *subscription) bool { return s.breaker })
	if hasBreaker || sc.sagaTimeout > 0 || sc.encrypts || sc.audited != nil || !d.percent(15) {
		return
	}
	sc.keyRetries = true
	sc.events = append(sc.events, event{d.upTo(10 * time.Second), "publish a message with a key that needs all its attempts", func(ctx context.Context, w *world) {
		publisher, err := cap.New(cap.Options{Storage: w.store, Registry: &subscribe.Registry{}})
		w.expectNoError("create a publisher", err)
		w.expectNoError("publish with a key", publisher.Publish(ctx, cap.NoTx, retriedTopic, w.now(), cap.WithKey("k")))
	}})
}

// needsRetryInterval reports whether s must set the wait that it otherwise has from the bus.
func (sc *scenario) needsRetryInterval(s *subscription) bool {
	setsWaits := func(o option) bool { return o.name == "FailedRetryInterval" || o.name == "RetryBackoff" }
	return sc.keyRetries && !s.brokerRetry && !slices.ContainsFunc(s.options, setsWaits)
}

// retriedSubscription verifies that a key does not end the retries sooner.
func (p *process) retriedSubscription() subscribe.Subscription {
	immediate := 2
	if p.immediateRetries < 0 {
		immediate = 0
	}
	withoutKey := time.Duration(retriedAttempts-1-immediate) * defaultRetryInterval
	handle := func(ctx context.Context, published time.Duration) error {
		if info, _ := cap.InfoFromContext(ctx); info.Attempt < retriedAttempts {
			return errors.New("not yet")
		}
		if waited := p.now() - published; waited < withoutKey {
			p.violate(wronglyFailed, "a message with a key has its last attempt after %v, and one without after %v", waited, withoutKey)
		}
		return nil
	}
	return subscribe.To(retriedTopic, handle, subscribe.Group(retriedTopic), subscribe.FailedRetryCount(retriedAttempts))
}
