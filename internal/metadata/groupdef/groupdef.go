// Package groupdef stores which subscriptions each group has. A message becomes one row for each matching
// subscription of its group's definition, whichever instance receives it. Only a conditional write changes a
// definition, and only an operator removes a subscription. Each handler is assigned to one subscription.
//
// The types of this file are part of the stored format.
package groupdef

import (
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/pattern"
)

// Group is the definition of a group in one version. One that was read from a Catalog must not be changed.
type Group struct {
	Version       string         `json:"version"`
	Name          string         `json:"name"`
	Subscriptions []Subscription `json:"subscriptions,omitempty"`
	// Former lists the handlers that have left a subscription. It tells a rollback from a rename, and shows where
	// the rows of a handler may still be.
	Former []Former `json:"former,omitempty"`

	// Revision rises with each change that receivers must obey. All of them obey the revision Obeyed.
	Revision int64 `json:"revision"`
	Obeyed   int64 `json:"obeyed"`
	// Starter is the instance that has started last. Each start thereby makes concurrent writes fail, whose
	// authors may not have known of that instance.
	Starter string `json:"starter,omitempty"`

	// Unneeded lists the topics of a group without subscriptions that may still be bound in the broker. Unbinder is the
	// instance that is removing those bindings.
	Unneeded []string `json:"unneeded,omitempty"`
	Unbinder string   `json:"unbinder,omitempty"`
}

// Subscription is what decides the rows of a subscription. Its name is their subscriber.
type Subscription struct {
	Name     string    `json:"name"`
	Handlers []Handler `json:"handlers"`
	Order    Order     `json:"order,omitempty"`
	// Holds is set for subscribe.HoldOnFailure.
	Holds bool `json:"holds,omitempty"`
	// MixedKeys means that unfinished rows may have the keys of another Order, or of another scope.
	MixedKeys bool `json:"mixed_keys,omitempty"`
	// MixedUntil is when MixedKeys has last ended in a shared order. That is at least a minute after its last row with
	// another kind of key has finished.
	MixedUntil time.Time `json:"mixed_until,omitzero"`
	// Arriving lists the handlers whose earlier rows may be under another subscriber. No row with a key starts
	// here until those have moved.
	Arriving []string `json:"arriving,omitempty"`
	// Gathering is only in data of format 13. It lists the arriving handlers whose oldest rows have been copied
	// here, and so have a higher seq than their later ones.
	Gathering []string `json:"gathering,omitempty"`
	// Service is the DefaultGroupName of the program that has it.
	Service string `json:"service,omitempty"`
	// Unrelated has the arguments of subscribe.Unrelated.
	Unrelated []string `json:"unrelated,omitempty"`
	// Relays is set for broadcasts, replies and the forwarder to shards. One row of a message serves all such
	// subscriptions of a group.
	Relays bool `json:"relays,omitempty"`
	// BrokerRetry means that it has rows only for the messages that an instance without it has received.
	BrokerRetry bool `json:"broker_retry,omitempty"`
}

// Handler is a topic of a subscription. Its name is that of the subscription, unless that is a shared order.
type Handler struct {
	Name  string `json:"name"`
	Topic string `json:"topic"` // may be a pattern
}

// Former is a handler that a subscription has had.
type Former struct {
	Handler

	Subscriber string    `json:"subscriber"`
	Until      time.Time `json:"until"`
}

// Order is the kind of key that a subscription's rows get.
type Order string

// The orders.
const (
	Unordered   Order = ""
	ByPublisher Order = "publisher" // the default: the key of a message, scoped by its publisher
	ByKey       Order = "key"
	Sequential  Order = "sequence"
)

// Subscription returns the one with a name, or nil.
func (g *Group) Subscription(name string) *Subscription {
	if i := slices.IndexFunc(g.Subscriptions, func(s Subscription) bool { return s.Name == name }); i >= 0 {
		return &g.Subscriptions[i]
	}
	return nil
}

// Takes reports whether a message of the topic becomes a row of any subscription.
func (g *Group) Takes(topic string) bool {
	return slices.ContainsFunc(g.Subscriptions, func(s Subscription) bool { return s.Overlaps(topic) })
}

// Topics returns the patterns of all subscriptions.
func (g *Group) Topics() (topics []string) {
	for _, s := range g.Subscriptions {
		topics = append(topics, s.Topics()...)
	}
	return topics
}

// HasTopic reports whether a subscription has exactly this topic or pattern.
func (g *Group) HasTopic(topic string) bool {
	return slices.ContainsFunc(g.Subscriptions, func(s Subscription) bool { return s.indexOfTopic(topic) >= 0 })
}

// Knows reports whether a subscription or a handler of the group has or had a name.
func (g *Group) Knows(name string) bool {
	has := func(s Subscription) bool { return s.Name == name || s.hasHandler(name) }
	had := func(f Former) bool { return f.Subscriber == name || f.Name == name }
	return slices.ContainsFunc(g.Subscriptions, has) || slices.ContainsFunc(g.Former, had)
}

// SubscribersOf returns the subscriptions that have a handler, or have had it after a time.
func (g *Group) SubscribersOf(handler string, after time.Time) (names []string) {
	for _, s := range g.Subscriptions {
		if s.hasHandler(handler) {
			names = append(names, s.Name)
		}
	}
	for _, f := range g.Former {
		if f.Name == handler && f.Until.After(after) && !slices.Contains(names, f.Subscriber) {
			names = append(names, f.Subscriber)
		}
	}
	return names
}

// Overlaps reports whether the subscription takes a topic, or any topic of a pattern. A nil one takes none.
func (s *Subscription) Overlaps(topic string) bool {
	return s != nil && slices.ContainsFunc(s.Handlers, func(h Handler) bool { return pattern.Overlap(h.Topic, topic) })
}

// Topics returns the patterns of the handlers.
func (s *Subscription) Topics() []string {
	topics := make([]string, len(s.Handlers))
	for i, h := range s.Handlers {
		topics[i] = h.Topic
	}
	return topics
}

// SharesOrder reports whether the subscription is made of handlers with names of their own.
func (s *Subscription) SharesOrder() bool {
	return slices.ContainsFunc(s.Handlers, func(h Handler) bool { return h.Name != s.Name })
}

func (s *Subscription) hasHandler(name string) bool {
	return slices.ContainsFunc(s.Handlers, func(h Handler) bool { return h.Name == name })
}

func (s *Subscription) indexOfTopic(topic string) int {
	return slices.IndexFunc(s.Handlers, func(h Handler) bool { return h.Topic == topic })
}
