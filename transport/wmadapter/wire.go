package wmadapter

import (
	"cmp"
	"maps"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/transport"
)

// outgoing makes a Watermill message: UUID is the id, metadata the headers,
// payload the body. It shares nothing with m: a call of Publish may go on when
// Send has returned.
func outgoing(m *transport.Message) *message.Message {
	wm := message.NewMessage(m.ID, append([]byte{}, m.Body...))
	wm.Metadata = make(message.Metadata, len(m.Headers)+2)
	maps.Copy(wm.Metadata, m.Headers)
	setMissing(wm.Metadata, transport.HeaderID, m.ID)
	setMissing(wm.Metadata, transport.HeaderTopic, m.Topic)
	return wm
}

// unknownWord stands for the part of a topic that Watermill does not report.
const unknownWord = "unknown"

// defaultTopic is the topic of messages without a topic header that arrive by a
// subscription. The subscriptions of a group with patterns share a queue, so a pattern
// describes the message only if it is the sole topic.
func defaultTopic(subscribed string, sole bool) string {
	if transport.IsPattern(subscribed) && !sole {
		return unknownWord
	}
	words := strings.Split(subscribed, ".")
	for i, word := range words {
		if transport.IsPattern(word) {
			words[i] = unknownWord
		}
	}
	return strings.Join(words, ".")
}

// incoming converts a Watermill message. Id and topic are those of the headers, or else
// the UUID and the given topic.
func incoming(wm *message.Message, topic string) *transport.Message {
	m := &transport.Message{
		ID: idOf(wm), Topic: wm.Metadata[transport.HeaderTopic],
		Headers: make(map[string]string, len(wm.Metadata)+2), Body: append([]byte{}, wm.Payload...),
	}
	maps.Copy(m.Headers, wm.Metadata)
	if m.Topic == "" {
		m.Topic = topic
	}
	setMissing(m.Headers, transport.HeaderID, m.ID)
	setMissing(m.Headers, transport.HeaderTopic, m.Topic)
	return m
}

func idOf(wm *message.Message) string { return cmp.Or(wm.Metadata[transport.HeaderID], wm.UUID) }

func setMissing(h map[string]string, k, v string) {
	if h[k] == "" && v != "" {
		h[k] = v
	}
}

// phantom reports whether a message is none: watermill-amqp hands out an empty one
// when its queue is deleted.
func phantom(wm *message.Message) bool {
	return wm == nil || idOf(wm) == "" && len(wm.Payload) == 0 && len(wm.Metadata) == 0
}
