package payload

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"

	"github.com/capbus/gocap/codec/cloudevent"
	"github.com/capbus/gocap/internal/message/jsonbody"
)

// fit is the part of an envelope that a struct was written for.
type fit uint8

const (
	fitsContent fit = iota
	fitsEnvelope
	fitsBoth    // the body is refused
	fitsNeither // it gets the envelope, with a warning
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
	case len(lacked) > 0:
		return fitsNeither
	case len(inner) < len(outer):
		return fitsEnvelope
	}
	return fitsBoth
}

// takesData reports whether the struct is for the data of a structured CloudEvent.
func (s *shape) takesData(body, data []byte, warn func(string)) (bool, error) {
	if s.has("specversion", "data_base64") || s.has("data") && !s.matches(jsonbody.Members(data))["data"] {
		return false, nil
	}
	switch s.fit(jsonbody.Members(body), data, cloudevent.IsAttribute) {
	case fitsContent:
		return true, nil
	case fitsBoth:
		return false, errors.New("the struct fits both the CloudEvent and its data; " +
			"for the data, take struct{ Data T }, and for the event's attributes, add the field SpecVersion")
	case fitsNeither:
		warn("the handler's struct fits neither a CloudEvent nor its data, and gets the event's attributes; for the data, take struct{ Data T }")
	case fitsEnvelope:
	}
	return false, nil
}

// checkMassTransit refuses an envelope of MassTransit for a struct that may have been written for its content.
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
	case fitsBoth:
		return errors.New("the struct fits both the MassTransit envelope and its message; " +
			"for the message, take struct{ Message T }, and for the envelope, add the field MessageType []string")
	case fitsNeither:
		warn("the handler's struct fits neither a MassTransit envelope nor its message, and gets the envelope; for the message, take struct{ Message T }")
	case fitsEnvelope:
	}
	return nil
}
