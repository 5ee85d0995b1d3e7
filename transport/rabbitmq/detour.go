package rabbitmq

import (
	"cmp"
	"slices"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// detourTopic returns the subscribed topic of a message that has come through a delay queue or a retry
// loop of an existing topology. It returns "" if the message has not, or if its topic is ambiguous.
//
// After a retry loop that began in the group's queue, the topic is that of the route by which the
// message first reached the queue. After a delay queue, it is that of the route into the delay queue,
// or out of it. If neither has one, it is the group's only topic whose Route.Type is the message's or
// empty. An empty one counts only if the delay queue dead-letters straight to the group's queue.
func (c Config) detourTopic(queue string, patterns []string, d amqp091.Delivery) string {
	straight, routed := d.Exchange == "" && d.RoutingKey == queue, c.configuredTopic(queue, patterns, &d) != ""
	if routed && !straight {
		return "" // it has a topic that this instance lacks
	}
	topicAt := func(exchange, key string) string {
		at := amqp091.Delivery{Exchange: exchange, RoutingKey: key, Type: d.Type}
		if topic := cmp.Or(c.configuredTopic(queue, patterns, &at), c.routedTopic(queue, at)); broker.MatchAny(patterns, topic) {
			return topic
		}
		return ""
	}
	delayed, beforeDelay := false, ""
	for _, death := range deaths(d.Headers) {
		switch from := death["queue"]; {
		case from == queue:
			return topicAt(routeOfDeath(death))
		case death["reason"] == deathByExpiry && d.Headers[headerRetryState] == nil: // our own copies keep their topic
			delayed = true
			beforeDelay = cmp.Or(topicAt(routeOfDeath(death)), beforeDelay)
		}
	}
	if !delayed {
		return ""
	}
	if topic := cmp.Or(beforeDelay, topicAt(d.Exchange, d.RoutingKey)); topic != "" || routed || d.Headers[transport.HeaderTopic] != nil {
		return topic
	}
	// Only a type distinguishes what an unknown exchange brings from a topic whose route was forgotten.
	if topic := c.onlyRoutedTopic(patterns, d.Type); straight || c.Routes[topic].Type != "" {
		return topic
	}
	return ""
}

// onlyRoutedTopic returns the topic of Routes that accepts a type, unless the group has others that could.
func (c Config) onlyRoutedTopic(patterns []string, kind string) string {
	fitting := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(patterns))), func(topic string) bool {
		return c.Routes[topic].Type != "" && c.Routes[topic].Type != kind
	})
	if len(fitting) != 1 || c.Routes[fitting[0]] == (Route{}) {
		return ""
	}
	return fitting[0]
}
