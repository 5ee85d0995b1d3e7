package rabbitmq

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

// incoming makes a message of a delivery, whoever sent it. The id may be empty.
func (c Config) incoming(queue string, d amqp091.Delivery) *transport.Message {
	m := c.unmarshalled(d)
	delete(m.Headers, headerSeq)
	showRoutes(m.Headers)
	showProperties(m.Headers, &d)
	if m.Body == nil {
		m.Body = []byte{}
	}
	if id := m.Headers[transport.HeaderID]; id != "" {
		m.ID = id
	}
	if m.ID == "" {
		m.ID = validText(d.MessageId)
	}
	if m.Topic = m.Headers[transport.HeaderTopic]; m.Topic == "" {
		m.Topic = c.foreignTopic(queue, d)
	}
	// What a handler reads of the headers is there for foreign messages too.
	setMissing(m.Headers, transport.HeaderID, m.ID)
	setMissing(m.Headers, transport.HeaderTopic, m.Topic)
	return m
}

// forGroup is like incoming, but detects a forwarded message that still has the topic
// and id headers of the original. It gets those of its route and properties instead;
// otherwise it would have no handler, or be dropped as a duplicate.
func (c Config) forGroup(queue string, patterns []string, d amqp091.Delivery) *transport.Message {
	m := c.incoming(queue, d)
	delete(m.Headers, headerRetryState) // a handler may pass its headers on
	delete(m.Headers, headerUnparked)
	takes := func(topic string) bool {
		return slices.ContainsFunc(patterns, func(p string) bool { return transport.Match(p, topic) })
	}
	came := c.configuredTopic(queue, patterns, &d)
	configured := came != "" && (takes(came) || !takes(m.Topic))
	if !configured {
		came = c.routedTopic(queue, d)
	}
	if d.Headers[headerDeaths] != nil && !takes(came) && !takes(m.Topic) {
		if topic := c.detourTopic(queue, patterns, d); topic != "" {
			came = topic
			configured = true
		}
	}
	if came == m.Topic || !configured && (transport.CheckTopic(came) != nil || !takes(came) || takes(m.Topic) && !c.sentTo(came, m.Topic)) {
		if came != m.Topic && c.tookOtherRoute(queue, m.Topic, d) {
			wire.MarkArrival(m.Headers, c.foreignTopic(queue, d))
		}
		return m
	}
	m.Topic = came
	if !configured || d.Headers[transport.HeaderTopic] != nil {
		m.ID = cmp.Or(validText(d.MessageId), c.unmarshalled(d).ID, m.ID)
	}
	m.Headers[transport.HeaderTopic] = came
	if m.ID != "" {
		m.Headers[transport.HeaderID] = m.ID
	}
	wire.MarkArrival(m.Headers, came)
	return m
}

// tookOtherRoute reports whether a message is known not to have been published as the topic's messages are.
func (c Config) tookOtherRoute(queue, topic string, d amqp091.Delivery) bool {
	own := c.publishRoute(topic)
	exchange, key := route(queue, d)
	if exchange == "" && key == "" {
		return false
	}
	if c.exchangePerTopic() || own.Key == "" {
		return exchange != own.Exchange
	}
	return key != own.Key
}

// isForwardedToQueue reports whether another program has sent a message straight to the queue, and it has no mark of arrival yet.
// Our own copies take the same way, but have a header of ours, or have come through another queue.
func (c Config) isForwardedToQueue(queue string, m *transport.Message, d *amqp091.Delivery) bool {
	if d.Exchange != "" || d.RoutingKey != queue || wire.ArrivedOn(m.Headers) != "" {
		return false
	}
	if own := c.publishRoute(m.Topic); own.Exchange == "" && own.Key == queue {
		return false
	}
	for name := range d.Headers {
		if strings.HasPrefix(name, headerParkPrefix) {
			return false
		}
	}
	exchange, key := firstRoute(d.Headers, queue)
	return exchange == "" && key == ""
}

// sentTo reports whether what came by this name was sent to the topic of the same name,
// and cannot have been sent to another one: Config may make exchanges and routing keys
// of topics as it likes.
func (c Config) sentTo(came, another string) bool {
	way := c.AMQP.Publish.GenerateRoutingKey
	if c.exchangePerTopic() {
		way = c.AMQP.Exchange.GenerateName
	}
	return way(came) == came && way(another) != came
}

// unmarshalled is the marshaler's result. What it refuses is read as our own reads
// it: a foreign message is never sent back in a loop.
func (c Config) unmarshalled(d amqp091.Delivery) *transport.Message {
	if _, own := c.AMQP.Marshaler.(Marshaler); !own {
		wm, err := c.unmarshal(d)
		if err != nil {
			// Watermill's marshaler refuses the non-string headers that the broker adds
			// to a redelivery, which must keep the id of the first delivery.
			plain := d
			plain.Headers = withDeathsAsText(d.Headers)
			wm, err = c.unmarshal(plain)
		}
		if err == nil && wm != nil {
			m := &transport.Message{ID: wm.UUID, Headers: make(map[string]string, len(wm.Metadata)+2), Body: wm.Payload}
			maps.Copy(m.Headers, wm.Metadata)
			return m
		}
	}
	h := headerStrings(d.Headers)
	return &transport.Message{ID: idOf(h, d), Headers: h, Body: d.Body}
}

// unmarshal turns a panic of a Marshaler of the user's into an error: the message
// would come again and again.
func (c Config) unmarshal(d amqp091.Delivery) (m *message.Message, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panicked: %v", p)
		}
	}()
	return c.AMQP.Marshaler.Unmarshal(d)
}

func setMissing(h map[string]string, k, v string) {
	if h[k] == "" && v != "" {
		h[k] = v
	}
}

// route is the exchange and routing key with which the message was sent to this group.
// A retried message arrives with those of the queue itself.
func route(queue string, d amqp091.Delivery) (exchange, key string) {
	if d.Exchange == "" && d.RoutingKey == queue {
		return firstRoute(d.Headers, queue)
	}
	return d.Exchange, d.RoutingKey
}

// routedTopic is the topic that the route of a message names, if any.
func (c Config) routedTopic(queue string, d amqp091.Delivery) string {
	exchange, key := route(queue, d)
	if c.exchangePerTopic() && exchange != "" {
		return exchange
	}
	return key
}

// foreignTopic is the topic of a message without a topic header: the first of routing
// key, exchange name and queue name that is not empty.
func (c Config) foreignTopic(queue string, d amqp091.Delivery) string {
	exchange, _ := route(queue, d)
	return cmp.Or(c.routedTopic(queue, d), exchange, queue)
}
