package kafka

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/internal/message/recordheader"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	maxNameBytes = 249
	escapeMarker = "--"
	// reservedPrefix starts the names of topics of other versions, which wildcards must not match.
	reservedPrefix = "gocap--."
	// internalPrefix starts the names of the broker's own topics.
	internalPrefix = "__"
	headerCAPKey   = "cap-kafka-key"
	// Upper bounds for the framing of a batch with one record, and of each header.
	recordOverhead, headerOverhead = 128, 10
)

func escape(s string) string {
	return broker.Escape(s, escapeMarker, func(b byte) bool { return b == '.' || broker.IsWordByte(b) })
}

// kafkaTopic returns the name of the Kafka topic that carries a topic.
func (t *Transport) kafkaTopic(topic string) string {
	name := cmp.Or(t.cfg.Topic, escape(topic))
	if name == "." || name == ".." || strings.HasPrefix(name, reservedPrefix) || strings.HasPrefix(name, internalPrefix) {
		name = fmt.Sprintf("%s%02X%s", escapeMarker, name[0], name[1:])
	}
	return t.cfg.Prefix + name
}

// consumerGroup returns the Kafka name of a group, which already contains the version. Without
// the prefix, separate deployments would share partitions that both their wildcards match.
func (t *Transport) consumerGroup(group string) string {
	return cmp.Or(t.cfg.Groups[group], cmp.Or(t.origin, t).cfg.Prefix+group)
}

// topicOf reverses kafkaTopic.
func (t *Transport) topicOf(name string) string {
	return broker.Unescape(strings.TrimPrefix(name, t.cfg.Prefix), escapeMarker)
}

func (t *Transport) checkName(topic string) error {
	if n := len(t.kafkaTopic(topic)); n > maxNameBytes {
		return fmt.Errorf("topic %q has %d bytes with its prefix and escapes; Kafka allows %d", topic, n, maxNameBytes)
	}
	return nil
}

// Validate implements transport.Validator.
func (t *Transport) Validate(m *transport.Message) error {
	return cmp.Or(t.checkTopic(m.Topic), t.checkSize(m))
}

func (t *Transport) checkTopic(topic string) error {
	return cmp.Or(transport.CheckTopic(topic), t.checkName(topic))
}

func (t *Transport) checkSize(m *transport.Message) error {
	size := recordOverhead + len(t.key(m)) + len(m.Body) + broker.HeaderBytes(t.headers(m), headerOverhead)
	return broker.CheckSize(size, int(t.cfg.MaxMessageBytes))
}

func (t *Transport) headers(m *transport.Message) map[string]string {
	if t.cfg.DotNetCAP {
		return broker.HeadersForCAP(m, t.cfg.Prefix)
	}
	return broker.Headers(m)
}

func (t *Transport) key(m *transport.Message) []byte {
	key := recordheader.Key(m.Headers)
	if fallback := cmp.Or(m.Headers[headerCAPKey], m.ID); key == nil && t.cfg.DotNetCAP && fallback != "" {
		return []byte(fallback)
	}
	return key
}

// encode copies the body, because the client may still hold the record after Send has returned.
func (t *Transport) encode(topic string, m *transport.Message) *kgo.Record {
	headers := t.headers(m)
	data := append(make([]byte, 0, len(m.Body)+wire.Size(headers)), m.Body...) // never nil, which would be a tombstone
	r := &kgo.Record{Topic: topic, Key: t.key(m), Value: slices.Clip(data), Headers: make([]kgo.RecordHeader, 0, len(headers))}
	if recordheader.IsTombstone(m.Headers, m.Body) {
		r.Value = nil
	}
	for name, value := range headers {
		if recordheader.Is(name) {
			continue
		}
		data = append(data[len(data):], value...)
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: slices.Clip(data)})
	}
	return r
}

func (t *Transport) decode(r record) *transport.Message {
	headers := make(map[string]string, len(r.Headers))
	for _, h := range r.Headers {
		if !recordheader.Is(h.Key) { // only the record itself counts
			headers[h.Key] = string(h.Value)
		}
	}
	if headers[transport.HeaderKey] == "" && len(r.Key) > 0 && string(r.Key) != headers[transport.HeaderID] {
		headers[transport.HeaderKey] = recordheader.KeyText(r.Key)
	}
	topic := t.topicOf(r.Topic)
	if t.cfg.Topic != "" {
		topic = cmp.Or(headers[transport.HeaderTopic], topic)
	}
	broker.RenameTopic(headers, t.cfg.Prefix+topic, topic)
	m := broker.Incoming(topic, headers, bytes.Clone(r.Value), func() string {
		// The time distinguishes the records of a topic that was deleted and created again.
		return fmt.Sprintf("%s/%d/%d/%d", r.Topic, r.Partition, r.Offset, r.Timestamp.UnixMilli())
	})
	r.describeIn(headers)
	return m
}
