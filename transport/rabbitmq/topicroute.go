package rabbitmq

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Route is the place of a topic in an existing topology. The topic is published there, its
// subscribers are bound there, and what arrives from there has that topic, whoever has sent it.
type Route struct {
	// Exchange is the name of the exchange. If it is empty, Key is the name of a queue.
	Exchange string
	// Key is the routing key, which may be empty. For a topic that is only received, it may be a
	// pattern; "#" takes any key from a fanout exchange.
	Key string
	// Type, if set, is the property "type" of published messages. A received message must have
	// it too, so several topics can share an exchange and a key.
	Type string
	// ContentType is the property of published messages that have no HeaderContentType.
	ContentType string
	// ExchangeType, such as "direct", declares the exchange as a durable one. By default the
	// exchange must exist, and may have any settings.
	ExchangeType string
	// NoBind relies on the queue's existing bindings. Set it for a headers exchange, where a binding
	// without arguments takes every message, for an exchange that reaches the queue through another,
	// and if the user may not bind.
	NoBind bool
}

// checkSendable refuses a pattern as a routing key: only some of the intended queues would get the
// message. "#" stands for an exchange that ignores keys.
func (r Route) checkSendable() error {
	if r.Exchange != "" && transport.IsPattern(r.Key) && (r.Key != "#" || r.ExchangeType == "topic") {
		return fmt.Errorf("the topic's key %q in Config.Routes is a pattern; publish to a topic whose route has one key", r.Key)
	}
	return nil
}

var errRouteExchange = errors.New("check its name in Config.Routes; set Route.ExchangeType to create it, or clear that to use it as it is")

func (c Config) validateRoutes() (errs []error) {
	for _, topic := range slices.Sorted(maps.Keys(c.Routes)) {
		r, err := c.Routes[topic], transport.CheckTopic(topic)
		kind, _ := c.routeExchange(r.Exchange)
		switch {
		case max(len(r.Exchange), len(r.Key), len(r.Type), len(r.ContentType), len(r.ExchangeType)) > transport.MaxTopicBytes:
			err = fmt.Errorf("a field has more than %d bytes", transport.MaxTopicBytes)
		case r.Exchange == "" && (r.Key == "" || r.ExchangeType != ""):
			err = errors.New("set Exchange, or give only the name of a queue as Key")
		case !slices.Contains([]string{"", "direct", "fanout", "topic"}, r.ExchangeType):
			err = errors.New("ExchangeType must be direct, fanout, topic or empty")
		case r.ExchangeType != "" && r.ExchangeType != kind:
			err = fmt.Errorf("another route gives exchange %q the type %s", r.Exchange, kind)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("rabbitmq: Routes[%q]: %w", topic, err))
		}
	}
	return errs
}

// routeExchange reports whether Routes has an exchange, and the type that it is declared with.
func (c Config) routeExchange(name string) (kind string, found bool) {
	for _, r := range c.Routes {
		if r.Exchange == name {
			kind = max(kind, r.ExchangeType)
			found = true
		}
	}
	return kind, found
}

func routeExchangeOn(ch *amqp091.Channel, name, kind string) error {
	declare := ch.ExchangeDeclare
	if kind == "" {
		declare = ch.ExchangeDeclarePassive
	}
	err := declare(name, kind, true, false, false, false, nil)
	if hasCode(err, amqp091.NotFound, amqp091.PreconditionFailed, amqp091.AccessRefused) {
		return fmt.Errorf("exchange %q: %w (%w)", name, err, errRouteExchange)
	}
	return err
}

// publishRoute returns where a topic is published.
func (c Config) publishRoute(topic string) Route {
	if r, ok := c.Routes[topic]; ok {
		return r
	}
	return Route{Exchange: c.AMQP.Exchange.GenerateName(topic), Key: c.AMQP.Publish.GenerateRoutingKey(topic)}
}

// binding returns from where a topic or pattern is received.
func (c Config) binding(topic string) Route {
	if r, ok := c.Routes[topic]; ok {
		return r
	}
	if exchange := c.AMQP.Exchange.GenerateName(topic); exchange != "" {
		return Route{Exchange: exchange, Key: c.AMQP.QueueBind.GenerateRoutingKey(topic)}
	}
	return Route{Key: c.AMQP.Queue.GenerateName(topic)}
}

// withRouted adds the topics of Routes that a wildcard matches, which need bindings of their own.
func (c Config) withRouted(patterns []string) []string {
	all := slices.Clone(patterns)
	for topic := range c.Routes {
		if !slices.Contains(patterns, topic) && broker.MatchAny(patterns, topic) {
			all = append(all, topic)
		}
	}
	return all
}

// checkRoutes refuses topics whose messages would not reach the queue, or could not be told apart.
func (c Config) checkRoutes(queue string, patterns []string) error {
	topics := map[Route]string{}
	for _, topic := range c.withRouted(patterns) {
		if _, routed := c.Routes[topic]; !routed && !c.WatermillQueues {
			continue
		}
		r := c.binding(topic)
		if r.Exchange == "" && r.Key != queue {
			return fmt.Errorf("topic %q is sent straight to queue %q, but the group reads %q; name that queue in Config.Queues", topic, r.Key, queue)
		}
		r = Route{Exchange: r.Exchange, Key: r.Key, Type: r.Type}
		if other, ok := topics[r]; ok && other != topic {
			return fmt.Errorf("topics %q and %q have the same exchange and routing key; give each a Route.Type, or use one topic", other, topic)
		}
		topics[r] = topic
	}
	return nil
}

// configuredTopic returns the topic whose route fits a delivery best, or "" if none does.
func (c Config) configuredTopic(queue string, patterns []string, d *amqp091.Delivery) (best string) {
	if len(c.Routes) == 0 && !c.WatermillQueues {
		return ""
	}
	named, _ := d.Headers[transport.HeaderTopic].(string)
	exchange, key := route(queue, *d)
	if exchange == "" && key == "" {
		if named != "" && broker.MatchAny(patterns, named) && c.binding(named).Exchange != "" {
			return named // a copy that has lost its route
		}
		key = queue
	}
	bestRank := -1
	consider := func(topic string, r Route) {
		if r.Exchange != exchange || r.Key != key && !transport.Match(r.Key, key) || r.Type != "" && r.Type != d.Type {
			return
		}
		rank := 0
		for _, better := range [...]bool{broker.MatchAny(patterns, topic), r.Type != "", r.Key == key, topic == named} {
			rank *= 2
			if better {
				rank++
			}
		}
		if rank > bestRank || rank == bestRank && topic < best {
			best = topic
			bestRank = rank
		}
	}
	for topic, r := range c.Routes {
		consider(topic, r)
	}
	for _, topic := range patterns {
		if c.WatermillQueues && !transport.IsPattern(topic) {
			consider(topic, c.binding(topic))
		}
	}
	return best
}

var errSharedBinding = errors.New("has the same binding in Config.Routes and would lose its messages; unbind both or neither")

// sharesBinding returns a routed topic that has the binding of the given one, and is not excepted.
func (c Config) sharesBinding(topic string, except []string) string {
	from := c.binding(topic)
	for other, r := range c.Routes {
		if r.Exchange == from.Exchange && r.Key == from.Key && !slices.Contains(except, other) {
			return other
		}
	}
	return ""
}
