package rabbitmq

import (
	"maps"
	"math"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

const (
	frameEnds = 8 // head and end of a frame, around its payload
	// brokerBytes are left for what the broker adds later, such as x-delivery-count.
	brokerBytes = 1024
)

// frameBytes is the size of the header frame of a publishing, as it is on the wire
// or a few bytes more.
func frameBytes(p *amqp091.Publishing) (int, error) {
	size := frameEnds + contentHead + 1 + 1 + 8 // with mode, priority and timestamp
	if p.Timestamp.IsZero() {
		size -= 8
	}
	if p.Priority == 0 {
		size--
	}
	for _, s := range [...]string{
		p.MessageId, p.Type, p.ContentType, p.ContentEncoding, p.CorrelationId, p.ReplyTo, p.UserId, p.AppId, p.Expiration,
	} {
		if s != "" {
			size += 1 + len(s)
		}
	}
	n, err := tableBytes(p.Headers)
	return size + n, err
}

// identity is the topic and id under which a message was delivered.
type identity struct {
	topic, id string
	arrivedOn string // the value of wire.HeaderArrivedOn, if any
}

func identityOf(m *transport.Message) identity {
	return identity{topic: m.Topic, id: m.ID, arrivedOn: m.Headers[wire.HeaderArrivedOn]}
}

// headers preserve the identity in a copy, whose routing key is a queue name.
func (i identity) headers(raw amqp091.Delivery) amqp091.Table {
	h := amqp091.Table{transport.HeaderTopic: i.topic}
	if _, ok := raw.Headers[transport.HeaderID]; ok { // it may be that of an earlier message
		h[transport.HeaderID] = i.id
	}
	if i.arrivedOn != "" {
		h[wire.HeaderArrivedOn] = i.arrivedOn
	}
	return h
}

// freeBytes is the space left in the header frame of a publishing.
func freeBytes(pub *amqp091.Publishing, frameMax int) int {
	size, err := frameBytes(pub)
	switch {
	case err != nil: // the client refuses it anyway
		return 0
	case frameMax <= 0:
		return math.MaxInt32
	}
	return frameMax - size
}

// require adds headers, and drops the largest others if the frame overflows: the
// broker would close the connection each time the message was delivered.
func require(pub *amqp091.Publishing, required amqp091.Table, frameMax int) {
	maps.Copy(pub.Headers, required)
	for freeBytes(pub, frameMax) < 0 {
		name, ok := largest(pub.Headers, required)
		if !ok { // an oversized id or topic
			if name, ok = largest(pub.Headers, nil); !ok {
				return
			}
		}
		delete(pub.Headers, name)
		pub.Headers[headerCut] = nil
	}
}

// parked is the copy for the parking queue: the message as it arrived, with as much
// of attempts, queue and reason as fits into the frame.
func parked(raw amqp091.Delivery, id identity, queue string, attempt int, reason error, frameMax int) amqp091.Publishing {
	h := withoutDeaths(raw.Headers)
	pub := publishing(raw, h)
	require(&pub, id.headers(raw), frameMax)
	free := func() int { return freeBytes(&pub, frameMax) }
	add := func(name string, value any, bytes int) {
		if len(name)+2+bytes <= free()-brokerBytes {
			h[name] = value
		}
	}
	add(headerParkAttempt, int64(attempt), 9)
	add(headerParkQueue, queue, 4+len(queue))
	text := reasonText(reason)
	text = cutText(text, max(0, free()-brokerBytes-len(headerParkReason)-2-4))
	add(headerParkReason, text, 4+len(text))
	return pub
}

// largest finds the largest header that is not in keep.
func largest(h, keep amqp091.Table) (name string, ok bool) {
	largestSize := -1
	for k, v := range h {
		if n, err := valueBytes(v); err == nil && n+len(k) > largestSize && keep[k] == nil && k != headerCut {
			name = k
			largestSize = n + len(k)
		}
	}
	return name, largestSize >= 0
}
