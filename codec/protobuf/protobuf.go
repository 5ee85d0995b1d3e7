// Package protobuf is a codec for the binary format of Protocol Buffers.
package protobuf

import (
	"fmt"
	"reflect"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Codec implements transport.Codec. Publish a pointer to a generated message, and let the
// handler take one. The body has no envelope, and unknown fields are kept.
type Codec struct{}

// Encode implements transport.Codec. It encodes nil as an empty message.
func (Codec) Encode(v any) ([]byte, error) {
	m, ok := v.(proto.Message)
	if !ok && v != nil {
		return nil, fmt.Errorf("protobuf: %T is not a proto.Message; publish a pointer to a generated message", v)
	}
	body, err := proto.MarshalOptions{}.MarshalAppend([]byte{}, m)
	if err != nil {
		return nil, fmt.Errorf("protobuf: %w", err)
	}
	// Only decoding limits the depth. Each level takes at least two bytes.
	if len(body) >= 2*protowire.DefaultRecursionLimit {
		if err := proto.Unmarshal(body, m.ProtoReflect().New().Interface()); err != nil {
			return nil, fmt.Errorf("protobuf: the body could not be decoded: %w", err)
		}
	}
	return body, nil
}

// Decode implements transport.Codec. v is a proto.Message or a pointer to one.
func (Codec) Decode(body []byte, v any) error {
	if p := reflect.Indirect(reflect.ValueOf(v)); p.Kind() == reflect.Pointer {
		if p.IsNil() {
			p.Set(reflect.New(p.Type().Elem()))
		}
		v = p.Interface()
	}
	m, ok := v.(proto.Message)
	if !ok || !m.ProtoReflect().IsValid() {
		return fmt.Errorf("protobuf: cannot decode into %T; let the handler take a pointer to a generated message", v)
	}
	if err := proto.Unmarshal(body, m); err != nil {
		return fmt.Errorf("protobuf: expected %s in binary form: %w", proto.MessageName(m), err)
	}
	return nil
}
