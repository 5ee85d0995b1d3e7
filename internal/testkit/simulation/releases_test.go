package simulation

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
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

const changingName = "changing"

type subscriptionChange string

const (
	newTopic subscriptionChange = "another topic"
	removed  subscriptionChange = "removed"
)

// drawChange deploys a release in which a subscription has another topic or is removed, beside an
// audit subscription that still takes its messages.
func (sc *scenario) drawChange(d dice) {
	s, change, downtime := oneOf(d, sc.subscriptions...), oneOf(d, newTopic, newTopic, removed), d.upTo(3*time.Second)
	if s.brokerRetry {
		return
	}
	sc.audited, sc.changes = s, true
	text := fmt.Sprintf("audit group %s, and change a subscription to %s: %s", s.group, s.topic, change)
	sc.events = append(sc.events, event{d.upTo(oneOf(d, sc.bursts...).at), text, func(ctx context.Context, w *world) {
		w.deploy(release{change: change}, downtime)
		if change == removed {
			w.removeSubscription(ctx, operator.SubscriptionID{Group: s.group, Subscriber: changingName})
		}
	}})
}

// removeSubscription waits until the reports of killed instances have expired. It gives up if a rollback has
// brought the subscription back.
func (w *world) removeSubscription(ctx context.Context, id operator.SubscriptionID) {
	for range 20 {
		_, err := w.operator.RemoveSubscription(ctx, id, operator.RemoveOptions{})
		if errors.Is(err, operator.ErrNoSuchSubscription) { // no instance of the old release has started
			return
		}
		if !errors.Is(err, operator.ErrSubscriptionRuns) {
			w.expectNoError("remove a subscription", err)
			return
		}
		time.Sleep(5 * time.Second)
	}
}

// changingSubscription verifies that its handler gets only its own topic.
func (p *process) changingSubscription(change subscriptionChange) subscribe.Subscription {
	topic, opts := p.audited.topic, []subscribe.Option{subscribe.Group(p.audited.group), subscribe.Name(changingName), ownWorkers()}
	if change == newTopic {
		topic = "elsewhere"
	}
	if p.audited.ordered {
		opts = append(opts, subscribe.Ordered())
	}
	return subscribe.To(topic, func(_ context.Context, got *cap.Message) error {
		p.locked(func() {
			if !transport.Match(topic, got.Topic) {
				p.violate(wrongTopic, "the handler of %s gets message %s of %s at %v", topic, got.ID, got.Topic, p.now())
			}
		})
		return nil
	}, opts...)
}
