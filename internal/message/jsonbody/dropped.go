package jsonbody

import (
	"fmt"
	"reflect"
	"slices"
)

// clashingFields returns the fields of a struct that JSON leaves out because they have the same name.
func clashingFields(t reflect.Type) []Field {
	return slices.DeleteFunc(Fields(t), func(f Field) bool { return !f.Clashes })
}

// checkClashes refuses a struct in which such a field has a value.
func checkClashes(v reflect.Value) error {
	for _, f := range clashingFields(v.Type()) {
		if value, err := v.FieldByIndexErr(f.Index); err == nil && !value.IsZero() {
			return fmt.Errorf("json: %s has several fields named %s, so all of them would be lost; name the embedded fields, "+
				"or give the outer struct a field of that name", v.Type(), f.Name)
		}
	}
	return nil
}

// IsOpaqueProtobuf reports whether t is a message of Protobuf's Opaque API, whose fields are not exported.
func IsOpaqueProtobuf(t reflect.Type) bool {
	if t.Kind() != reflect.Struct {
		return false
	}
	for f := range t.Fields() {
		if !f.IsExported() && (f.Tag.Get("protobuf") != "" || f.Tag.Get("protobuf_oneof") != "") {
			return true
		}
	}
	return false
}
