package jsonbody

import (
	"cmp"
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
)

// Field is a struct field as JSON sees it.
type Field struct {
	Name   string
	Type   reflect.Type
	Tagged bool // the name comes from a tag
	Quoted bool // the tag has the option "string"
}

// Fields returns the fields of a struct and of those embedded in it, shallowest first.
func Fields(t reflect.Type) (fields []Field) {
	structs := []reflect.Type{t}
	for i := 0; i < len(structs); i++ {
		for f := range structs[i].Fields() {
			tag := f.Tag.Get("json")
			name, options, _ := strings.Cut(tag, ",")
			inner := Indirect(f.Type)
			embedded := f.Anonymous && inner.Kind() == reflect.Struct
			switch {
			case tag == "-" || !f.IsExported() && !embedded:
			case !embedded || name != "":
				fields = append(fields, Field{cmp.Or(name, f.Name), f.Type, name != "", strings.Contains(options, "string")})
			case !slices.Contains(structs, inner):
				structs = append(structs, inner)
			}
		}
	}
	return fields
}

// Indirect removes pointers from a type, which may be nil.
func Indirect(t reflect.Type) reflect.Type {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

// DecodesItself reports whether t has an UnmarshalJSON or UnmarshalText method.
func DecodesItself(t reflect.Type) bool {
	return implements[json.Unmarshaler](t) || implements[encoding.TextUnmarshaler](t)
}

// EncodesItself reports whether t has a MarshalJSON or MarshalText method.
func EncodesItself(t reflect.Type) bool {
	return implements[json.Marshaler](t) || implements[encoding.TextMarshaler](t)
}

func implements[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}
