package simulation

import (
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

// auditPattern is the topic and the name of the audit subscription.
const auditPattern = "#"

// auditSubscription takes every message of the group of s. If s is ordered, it keeps the queue
// ordered on an instance without s.
func auditSubscription(s *subscription) subscribe.Subscription {
	opts := []subscribe.Option{subscribe.Group(s.group), ownWorkers()}
	if s.ordered {
		opts = append(opts, subscribe.Ordered())
	}
	return subscribe.To(auditPattern, func(context.Context, *cap.Message) error { return nil }, opts...)
}

// drawMove moves a subscription to its own workers, and rolls that back.
func drawMove(d dice, sc *scenario) (string, action) {
	s, downtime, length := oneOf(d, sc.subscriptions...), d.upTo(3*time.Second), d.upTo(10*time.Second)
	if s.brokerRetry {
		return drawRollout(d, sc)
	}
	return fmt.Sprintf("deploy a release that adds OwnWorkers to %v, and roll it back after %v", s, length), func(_ context.Context, w *world) {
		w.deploy(release{moved: s}, downtime)
		time.Sleep(length)
		w.deploy(release{}, downtime)
	}
}

// drawAddition runs an instance of the release before a subscription was added, beside an audit
// subscription that takes the same messages.
func (sc *scenario) drawAddition(d dice) {
	s, length := oneOf(d, sc.subscriptions...), d.upTo(30*time.Second)
	if s.brokerRetry {
		return
	}
	sc.audited = s
	text := fmt.Sprintf("audit group %s, and run instance 0 without %v for %v", s.group, s, length)
	sc.events = append(sc.events, event{oneOf(d, sc.bursts...).at, text, func(_ context.Context, w *world) {
		defer w.disturb(missingSubscription)()
		w.replace(0, release{without: s}, 0)
		time.Sleep(length)
		w.replace(0, release{}, 0)
	}})
}
