package payload

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strings"

	"github.com/capbus/gocap/codec/cloudevent"
	"github.com/capbus/gocap/internal/message/jsonbody"
	"github.com/capbus/gocap/transport"
)

// shape is what JSON sees of a handler's struct. Decoding ignores unknown fields, so only a
// comparison of names shows that a body was meant for another type.
type shape struct {
	fields []string            // folded
	fold   func(string) string // makes the names equal that the codec matches
	// expected has the fields whose absence the handler cannot notice, by their folded names.
	expected map[string]string
}

// shapeOf returns nil if the type or the codec may decode in a way of its own.
func shapeOf(t reflect.Type, codec transport.Codec) *shape {
	t = jsonbody.Indirect(t)
	if t.Kind() != reflect.Struct || jsonbody.DecodesItself(t) {
		return nil
	}
	naming := NamingOf(codec)
	if naming == UnknownNaming {
		return nil
	}
	s := &shape{fold: naming.Fold, expected: map[string]string{}}
	for _, f := range jsonbody.Fields(t) {
		s.fields = append(s.fields, s.fold(f.Name))
		if !f.Omitted && !slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map, reflect.Interface}, f.Type.Kind()) {
			s.expected[s.fold(f.Name)] = f.Name
		}
	}
	if len(s.fields) == 0 {
		return nil
	}
	return s
}

// Naming is the way in which a codec matches the names of fields. Contract files store it.
type Naming string

// Those of transport.JSON, of package interopjson, and of all other codecs.
const (
	JSONNaming    Naming = "json"
	InteropNaming Naming = "interopjson"
	UnknownNaming Naming = ""
)

// NamingOf returns that of a codec.
func NamingOf(codec transport.Codec) Naming {
	switch kind := jsonbody.Indirect(reflect.TypeOf(codec)); {
	case kind == reflect.TypeOf(transport.JSON):
		return JSONNaming
	case kind != nil && kind.PkgPath() == "github.com/capbus/gocap/codec/interopjson": // importing it would link it into every program
		return InteropNaming
	}
	return UnknownNaming
}

// Fold makes the names equal that the codec matches.
func (n Naming) Fold(name string) string {
	if n == InteropNaming {
		return jsonbody.LooseName(name)
	}
	return strings.ToLower(name)
}

func (s *shape) has(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(s.fields, s.fold(name)) })
}

// matches returns the fields that an object has.
func (s *shape) matches(object map[string]json.RawMessage) map[string]bool {
	found := map[string]bool{}
	for name := range object {
		if s.has(name) {
			found[s.fold(name)] = true
		}
	}
	return found
}

func isNull(body []byte) bool {
	body, _ = jsonbody.Prepare(body)
	return string(bytes.TrimSpace(body)) == "null"
}

func (s *shape) missesAll(body []byte) bool {
	object := jsonbody.Members(body)
	return len(object) > 0 && len(s.matches(object)) == 0
}

// fit is the part of an envelope that a struct was written for.
type fit uint8

const (
	fitsContent fit = iota
	fitsEnvelope
	fitsEither // it gets the envelope, with a warning
)

// fit decides for a struct without a field for the content. optional names the members that an
// envelope may omit.
func (s *shape) fit(envelope map[string]json.RawMessage, content []byte, optional func(name string) bool) fit {
	outer, inner := s.matches(envelope), s.matches(jsonbody.Members(content))
	// A field that the envelope lacks may be an extension that this one omits, unless the content has it.
	lacked := slices.DeleteFunc(slices.Clone(s.fields), func(name string) bool { return outer[name] || optional(name) })
	switch {
	case len(outer) == 0, slices.ContainsFunc(lacked, func(name string) bool { return inner[name] }):
		return fitsContent
	case len(lacked) > 0 && len(inner) >= len(outer):
		return fitsContent
	case len(lacked) == 0 && len(inner) < len(outer):
		return fitsEnvelope
	}
	return fitsEither
}

// takesData reports whether the struct is for the data of a structured CloudEvent.
func (s *shape) takesData(body, data []byte, warn func(string)) bool {
	if s.has("specversion", "data_base64") || s.has("data") && !s.matches(jsonbody.Members(data))["data"] {
		return false
	}
	fit := s.fit(jsonbody.Members(body), data, cloudevent.IsAttribute)
	if fit == fitsEither {
		warn("the handler's struct fits both a CloudEvent and its data, or neither, and gets the event's attributes; for the data, take struct{ Data T }")
	}
	return fit == fitsContent
}

// checkMassTransit refuses an envelope of MassTransit for a struct that was written for its content.
func (s *shape) checkMassTransit(body []byte, warn func(string)) error {
	if !bytes.Contains(body, []byte(`"urn:message:`)) || s.has("message") {
		return nil
	}
	envelope := jsonbody.Members(body)
	if envelope["messageType"] == nil || envelope["message"] == nil {
		return nil
	}
	switch s.fit(envelope, envelope["message"], func(string) bool { return false }) {
	case fitsContent:
		return errors.New("it is a MassTransit envelope; take struct{ Message T }, or have the sender use its raw JSON serializer")
	case fitsEither:
		warn("the handler's struct fits both a MassTransit envelope and its message, or neither, and gets the envelope; for the message, take struct{ Message T }")
	case fitsEnvelope:
	}
	return nil
}
