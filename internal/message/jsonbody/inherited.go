package jsonbody

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
)

// CheckInheritedEncoder refuses a struct such as struct{time.Time; Cents int}, which is
// encoded as its embedded field alone.
func CheckInheritedEncoder(t reflect.Type) error {
	embedded, others := splitFields(t)
	for _, f := range embedded {
		zero := encodeValue(newSample(f.Type))
		switch {
		case zero == nil || !bytes.Equal(zero, encodeValue(newSample(t))):
		case len(others) > 0:
			return fmt.Errorf("%s is encoded as its embedded %s, so field %s would be lost; name the embedded field", t, f.Type, others[0].Name)
		case f.Type.Kind() == reflect.Struct:
			return CheckInheritedEncoder(f.Type)
		}
	}
	return nil
}

// splitFields returns the embedded fields that have an encoder, and the other fields that JSON would write.
func splitFields(t reflect.Type) (embedded, others []reflect.StructField) {
	for f := range t.Fields() {
		promotesFields := f.Anonymous && Indirect(f.Type).Kind() == reflect.Struct && len(Fields(Indirect(f.Type))) > 0
		if f.Anonymous && hasEncoder(reflect.PointerTo(Indirect(f.Type))) { // also json.Number
			embedded = append(embedded, f)
		} else if (f.IsExported() || promotesFields) && f.Tag.Get("json") != "-" {
			others = append(others, f)
		}
	}
	return embedded, others
}

// newSample returns a zero value whose embedded pointers are set, so that their encoders can run.
func newSample(t reflect.Type) reflect.Value {
	v := reflect.New(Indirect(t)).Elem()
	if v.Kind() != reflect.Struct {
		return v
	}
	for f, value := range v.Fields() {
		if f.Anonymous && f.IsExported() && f.Type.Kind() == reflect.Pointer {
			value.Set(reflect.New(f.Type.Elem()))
		}
	}
	return v
}

// encodeValue returns nil if the value's own encoder fails.
func encodeValue(v reflect.Value) (encoded []byte) {
	defer func() { _ = recover() }()
	if v.CanAddr() {
		v = v.Addr()
	}
	encoded, _ = json.Marshal(v.Interface())
	return encoded
}
