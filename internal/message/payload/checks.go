package payload

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/message/jsonbody"
	"github.com/capbus/gocap/internal/message/msgtype"
	"github.com/capbus/gocap/transport"
)

// check refuses a body that JSON has decoded into target without an error, but with a wrong result.
// docs/codecs.md lists the rules. That for envelopes is in shape.fit, because it chooses the part to decode.
func (d *Decoder) check(m *transport.Message, body []byte, target reflect.Value) error {
	if err := d.checkNames(m, body); err != nil || d.shape == nil {
		return err
	}
	for target.Kind() == reflect.Pointer {
		target = target.Elem()
	}
	if !target.IsValid() { // a nil pointer shows the handler that the body is null
		return nil
	}
	if err := d.shape.checkWrapped(body, target); err != nil || !target.IsZero() {
		return err
	}
	return d.checkEmpty(body)
}

// checkNames looks for misspelled fields, and in a body of the handler's own type also for renamed ones.
// Any other type may have unrelated members in place of a field.
func (d *Decoder) checkNames(m *transport.Message, body []byte) error {
	switch {
	case d.typePackage != "" && m.Headers[msgtype.HeaderPackage] == d.typePackage && m.Headers[transport.HeaderType] == d.typeName:
		return d.spelling.CheckSameType(body, d.codec.Decode)
	case d.naming == JSONNaming:
		return d.spelling.Check(body)
	}
	return nil
}

// minWrapped is the number of missing fields that show an unknown envelope. A single one, such as a name,
// is often omitted from a body that also has it in a related object.
const minWrapped = 2

// isEnvelopeMember reports whether envelopes usually have their content under a name. Any other member
// is a related object, or has the former values of fields that are now zero and omitted.
func isEnvelopeMember(name string) bool {
	return slices.Contains([]string{"after", "body", "data", "detail", "message", "payload"}, strings.ToLower(name))
}

// checkWrapped refuses a body that has the missing required fields in an envelope's content, which the struct ignores.
// decoded is the struct that the body has filled.
func (s *shape) checkWrapped(body []byte, decoded reflect.Value) error {
	var lacked []string
	for _, f := range s.taggable {
		if decoded.FieldByIndex(f.Index).IsZero() {
			lacked = append(lacked, f.Name)
		}
	}
	if len(lacked) < minWrapped || bytes.Count(body, []byte("{")) == 1 { // most bodies need no second pass
		return nil
	}
	members := jsonbody.Members(body)
	if lacked = s.lackedBy(members, lacked); len(lacked) < minWrapped {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if isEnvelopeMember(name) && !s.has(name) && len(s.lackedBy(jsonbody.Members(members[name]), lacked)) == 0 {
			return fmt.Errorf("it has the fields %q only in its member %.100q; take a struct with a field for that member, "+
				"or give those fields omitempty if they are optional", lacked, name)
		}
	}
	return nil
}

// lackedBy returns those of the given fields that an object does not have.
func (s *shape) lackedBy(object map[string]json.RawMessage, fields []string) []string {
	found := s.matches(object)
	return slices.DeleteFunc(slices.Clone(fields), func(name string) bool { return found[s.fold(name)] })
}

// checkEmpty decides whether a body that has left all fields zero was meant for the struct.
func (d *Decoder) checkEmpty(body []byte) error {
	expected := len(d.shape.expected)
	switch {
	case isNull(body) && d.RefuseNull:
		return errors.New("it is empty or null")
	case isNull(body) && expected > 0:
		return errors.New("it is empty or null; to handle such messages, take a pointer to the struct, or give all its fields omitempty")
	case !d.shape.missesAll(body):
	case expected > 1:
		return errors.New("none of its fields is one of the struct's; check the message type, its json tags and the codec, " +
			"and make optional fields pointers or give them omitempty")
	default:
		d.Warn("no field of a body matches the handler's struct; check the message type, its json tags and the codec")
	}
	return nil
}
