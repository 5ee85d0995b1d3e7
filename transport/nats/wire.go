package nats

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math"
	"strings"

	natsgo "github.com/nats-io/nats.go"

	"github.com/capbus/gocap/internal/message/recordheader"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// headerEscaped holds, as a JSON object, the headers that NATS would alter or interpret.
const headerEscaped = "gocap-headers"

func isPlainHeader(name, value string) bool {
	for i := range len(name) {
		if !broker.IsWordByte(name[i]) && name[i] != '.' {
			return false
		}
	}
	reserved := name == "" || name == headerEscaped || name == "Status" || strings.Contains(name, "Nats-")
	return !reserved && strings.TrimSpace(value) == value && !strings.ContainsAny(value, "\r\n")
}

// Validate implements transport.Validator.
func (t *Transport) Validate(m *transport.Message) error {
	_, err := t.encode(m)
	return err
}

// encode sets no Nats-Msg-Id: the server would drop a message that an operator sends again.
func (t *Transport) encode(m *transport.Message) (*natsgo.Msg, error) {
	headers := broker.Headers(m)
	msg := &natsgo.Msg{Subject: t.subject(m.Topic), Data: m.Body, Header: make(natsgo.Header, len(headers))}
	size := len("NATS/1.0\r\n\r\n")
	set := func(name, value string) {
		msg.Header.Set(name, value)
		size += len(name) + len(": \r\n") + len(value)
	}
	escaped := map[string]string{}
	for name, value := range headers {
		if isPlainHeader(name, value) {
			set(name, value)
		} else {
			escaped[name] = value
		}
	}
	if len(escaped) > 0 {
		set(headerEscaped, string(wire.EncodeHeaders(escaped)))
	}
	if size > math.MaxUint16 {
		return nil, fmt.Errorf("headers have %d bytes; JetStream allows %d", size, math.MaxUint16)
	}
	size += len(m.Body)
	if limit := t.conn.maxPayload.Load(); limit > 0 && int64(size) > limit {
		return nil, fmt.Errorf("message has %d bytes with its headers; the server's max_payload is %d", size, limit)
	}
	return msg, cmp.Or(transport.CheckTopic(m.Topic), broker.CheckSize(size, t.cfg.MaxMessageBytes))
}

func (t *Transport) decode(msg *natsgo.Msg) *transport.Message {
	headers := make(map[string]string, len(msg.Header))
	for name, values := range msg.Header {
		if name != headerBatchID && name != headerBatchSequence && name != headerBatchCommit {
			headers[name] = values[len(values)-1]
		}
	}
	if encoded, ok := headers[headerEscaped]; ok {
		if escaped, err := wire.DecodeHeaders([]byte(encoded)); err == nil {
			delete(headers, headerEscaped)
			maps.Copy(headers, escaped)
		}
	}
	meta, err := msg.Metadata()
	m := broker.Incoming(t.topicOf(msg.Subject), headers, bytes.Clone(msg.Data), func() string {
		if err != nil {
			return ""
		}
		return fmt.Sprintf("%s/%d/%d", meta.Stream, meta.Sequence.Stream, meta.Timestamp.UnixNano())
	})
	if err == nil {
		recordheader.Set(headers, recordheader.NATSPosition, fmt.Sprintf(positionFormat, meta.Stream, meta.Sequence.Stream, meta.Timestamp.UnixNano()))
	}
	return m
}
