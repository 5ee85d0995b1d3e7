package cloudevent

import (
	"bytes"
	"cmp"
	"encoding/json"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/message/jsonbody"
	"github.com/capbus/gocap/transport"
)

// Read returns the event that a message is in any Mode, or false if it lacks a required
// attribute. A structured event needs its content type only if the message also has the headers of
// a binary one, whose data it would otherwise be. An invalid time is zero.
func Read(m *transport.Message) (Event, bool) {
	if strings.HasPrefix(strings.ToLower(contentTypeOf(m)), "application/cloudevents") {
		if e, ok := readStructured(m.Body); ok {
			return e, true
		}
	}
	// The AMQP binding has a second prefix.
	for _, prefix := range []Mode{BinaryKafka, BinaryAMQP, "cloudEvents_", BinaryNATS} {
		if e, ok := readBinary(m, string(prefix)); ok {
			return e, true
		}
	}
	return readStructured(m.Body)
}

func contentTypeOf(m *transport.Message) string {
	if value := m.Headers[contentType]; value != "" {
		return value
	}
	for name, value := range m.Headers {
		if strings.EqualFold(name, contentType) {
			return value
		}
	}
	return ""
}

func readBinary(m *transport.Message, prefix string) (Event, bool) {
	attributes := map[string]string{}
	for name, value := range m.Headers {
		if len(name) > len(prefix) && strings.EqualFold(name[:len(prefix)], prefix) {
			attributes[strings.ToLower(name[len(prefix):])] = value
		}
	}
	e, ok := fromAttributes(attributes)
	if !ok {
		return Event{}, false
	}
	e.DataContentType = cmp.Or(e.DataContentType, contentTypeOf(m))
	e.Data = m.Body
	return e, true
}

func readStructured(body []byte) (Event, bool) {
	if !bytes.Contains(body, []byte(`"`+specVersion+`"`)) {
		return Event{}, false
	}
	members, attributes := jsonbody.Members(body), map[string]string{}
	for name, raw := range members {
		if name != "data" && name != "data_base64" && string(raw) != "null" {
			attributes[name] = text(raw)
		}
	}
	e, ok := fromAttributes(attributes)
	if !ok {
		return Event{}, false
	}
	if encoded := members["data_base64"]; encoded != nil && json.Unmarshal(encoded, &e.Data) != nil {
		return Event{}, false
	}
	switch data := members["data"]; {
	case e.Data != nil || data == nil:
	case isJSON(e.DataContentType):
		e.Data = data
	default:
		e.Data = []byte(text(data))
	}
	return e, true
}

// text returns the content of a JSON string, or any other value as it is written.
func text(raw json.RawMessage) (s string) {
	if json.Unmarshal(raw, &s) != nil {
		return string(raw)
	}
	return s
}

func fromAttributes(attributes map[string]string) (Event, bool) {
	if attributes[specVersion] == "" {
		return Event{}, false
	}
	var e Event // it escapes to the heap, so it is declared only for an event
	fields := e.fields()
	for name, value := range attributes {
		switch {
		case fields[name] != nil:
			*fields[name] = value
		case name == "time":
			e.Time, _ = time.Parse(time.RFC3339Nano, value)
		case name == specVersion:
		case e.Extensions == nil:
			e.Extensions = map[string]string{name: value}
		default:
			e.Extensions[name] = value
		}
	}
	return e, e.ID != "" && e.Source != "" && e.Type != ""
}
