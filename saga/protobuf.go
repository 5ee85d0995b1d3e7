package saga

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"sync"

	"github.com/capbus/gocap/internal/message/jsonbody"
)

const wrapProtobuf = "wrap it, in every service, in a type whose MarshalJSON and UnmarshalJSON call protojson (docs/sagas.md#participating)"

// checkProtobuf refuses a payload or result with a generated message that JSON cannot fill. t may be nil.
// Other generated messages survive JSON, as long as neither side wraps them.
func checkProtobuf(t reflect.Type) error {
	for _, message := range messagesIn(t) {
		switch {
		case jsonbody.IsOpaqueProtobuf(message):
			return fmt.Errorf("%s has Protobuf's Opaque API, so JSON would leave it empty; %s", message, wrapProtobuf)
		case hasTag(message, "protobuf_oneof"):
			return fmt.Errorf("%s has a oneof of Protobuf, which JSON cannot fill; %s", message, wrapProtobuf)
		}
	}
	return nil
}

// messageCache has the result of unwrappedMessages by type, because every command and reply needs it.
var messageCache sync.Map //nolint:gochecknoglobals // a cache

func messagesIn(t reflect.Type) []reflect.Type {
	cached, ok := messageCache.Load(t)
	if !ok {
		cached, _ = messageCache.LoadOrStore(t, unwrappedMessages(t, map[reflect.Type]bool{}))
	}
	return cached.([]reflect.Type) //nolint:forcetypeassert // the cache holds nothing else
}

// decodeReceived decodes what another service has encoded. It refuses the field names of protojson, such as
// orderId, for a generated message that is not wrapped here, whose field order_id would stay empty.
func decodeReceived[T any](encoded json.RawMessage) (T, error) {
	t := reflect.TypeFor[T]()
	value, err := decodeData[T](encoded)
	if err := cmp.Or(checkProtobuf(t), err); err != nil { // no Start has seen the type of an ActionResult
		return value, err
	}
	messages := messagesIn(t)
	if len(messages) == 0 {
		return value, nil
	}
	if jsonbody.SpellingOf(t, strings.ToLower).Check(encoded) != nil { // its advice is to edit the generated code
		return value, fmt.Errorf("the sender spells the fields of the Protobuf message %s differently, so they would stay empty; %s", messages[0], wrapProtobuf)
	}
	return value, nil
}

// unwrappedMessages returns the generated messages in t that JSON reads and fills by their fields.
func unwrappedMessages(t reflect.Type, seen map[reflect.Type]bool) (messages []reflect.Type) {
	if t == nil || seen[t] {
		return nil
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		if !hasOwnJSON(t) {
			return unwrappedMessages(t.Elem(), seen)
		}
	case reflect.Struct:
		if hasOwnJSON(t) {
			return nil
		}
		if isProtobuf(t) {
			messages = append(messages, t)
		}
		for f := range t.Fields() {
			if !isSkipped(f) && (f.IsExported() || f.Anonymous) {
				messages = append(messages, unwrappedMessages(f.Type, seen)...)
			}
		}
	}
	return messages
}

func hasOwnJSON(t reflect.Type) bool { return jsonbody.EncodesItself(t) || jsonbody.DecodesItself(t) }

// isProtobuf reports whether a struct is a generated message with fields.
func isProtobuf(t reflect.Type) bool { return hasTag(t, "protobuf") || hasTag(t, "protobuf_oneof") }

func hasTag(t reflect.Type, key string) bool {
	for f := range t.Fields() {
		if f.Tag.Get(key) != "" {
			return true
		}
	}
	return false
}
