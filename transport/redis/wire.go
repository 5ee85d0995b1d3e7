package redis

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// The fields of an entry.
const (
	fieldHeaders = "headers" // a JSON object
	fieldData    = "data"    // the body, unchanged
	fieldCAPBody = "body"    // the body as a JSON string in base64
)

// record is an entry and the key of its stream.
type record struct {
	goredis.XMessage

	stream string
	// ordinal counts the entries ever added to the stream up to this one. It is known only in an
	// ordered group, and is -1 if Redis cannot tell.
	ordinal int64
}

// Validate implements transport.Validator.
func (t *Transport) Validate(m *transport.Message) error {
	if err := transport.CheckTopic(m.Topic); err != nil {
		return err
	}
	if err := t.checkKey(m.Topic); err != nil {
		return err
	}
	return t.checkSize(t.size(m))
}

// size estimates the bytes of a message's entry.
func (t *Transport) size(m *transport.Message) int {
	size := len(m.Body)
	if t.cfg.DotNetCAP {
		size = base64.StdEncoding.EncodedLen(size)
	}
	return size + broker.HeaderBytes(m.Headers, len(`"":"",`))
}

// checkKey returns an error if a topic cannot have a stream.
func (t *Transport) checkKey(topic string) error {
	if t.cfg.Sharded && tagOf(topic) == "" {
		return fmt.Errorf("topic %q has a closing brace but no hash tag, which Config.Sharded does not allow", topic)
	}
	if strings.HasPrefix(topic, reservedPrefix) {
		return fmt.Errorf("topic %q starts with %q, which is reserved", topic, reservedPrefix)
	}
	return nil
}

// encode returns the arguments of XADD in the form that go-redis need not convert.
func (t *Transport) encode(m *transport.Message) []any {
	if t.cfg.DotNetCAP {
		headers := wire.EncodeHeaders(broker.HeadersForCAP(m, t.cfg.Prefix))
		return []any{fieldHeaders, headers, fieldCAPBody, `"` + base64.StdEncoding.EncodeToString(m.Body) + `"`}
	}
	return []any{fieldHeaders, wire.EncodeHeaders(broker.Headers(m)), fieldData, string(m.Body)}
}

func (t *Transport) decode(r record) *transport.Message {
	headers, body, ok := r.content()
	if !ok {
		headers = nil
		body, _ = json.Marshal(r.Values) // strings cannot fail
	}
	if headers == nil {
		headers = map[string]string{}
	}
	topic := strings.TrimPrefix(r.stream, t.cfg.Prefix)
	if named := headers[transport.HeaderTopic]; t.cfg.Stream != "" && named != "" {
		topic = named
	}
	broker.RenameTopic(headers, r.stream, topic)
	return broker.Incoming(topic, headers, body, func() string { return r.stream + "/" + r.ID })
}

// content reads an entry in our format or CAP's, and reports whether it has one of them.
func (r record) content() (headers map[string]string, body []byte, ok bool) {
	fields := 1
	encoded, hasHeaders := r.Values[fieldHeaders].(string)
	if hasHeaders {
		fields++
		var err error
		if headers, err = wire.DecodeHeaders([]byte(encoded)); err != nil && json.Unmarshal([]byte(encoded), &headers) != nil {
			return nil, nil, false
		}
	}
	if data, ok := r.Values[fieldData].(string); ok {
		return headers, []byte(data), len(r.Values) == fields
	}
	quoted, ok := r.Values[fieldCAPBody].(string)
	ok = ok && hasHeaders && (quoted == "" || json.Unmarshal([]byte(quoted), &body) == nil)
	return headers, body, ok
}
