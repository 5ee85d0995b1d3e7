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

	GoName  string
	Index   []int // for reflect.Value.FieldByIndex
	Depth   int   // the number of embedded structs around it
	Omitted bool  // it may be left out, by omitempty, omitzero or a nil embedded pointer
}

// Fields returns the fields of a struct and of those embedded in it, shallowest first.
func Fields(t reflect.Type) (fields []Field) {
	structs := []reflect.Type{t}
	inherited := []Field{{}} // by the fields of each of them
	for i := 0; i < len(structs); i++ {
		for f := range structs[i].Fields() {
			tag := f.Tag.Get("json")
			name, options, _ := strings.Cut(tag, ",")
			inner := Indirect(f.Type)
			index := slices.Concat(inherited[i].Index, f.Index)
			embedded := f.Anonymous && inner.Kind() == reflect.Struct
			switch {
			case tag == "-" || !f.IsExported() && !embedded:
			case !embedded || name != "":
				fields = append(fields, Field{
					Name: cmp.Or(name, f.Name), Type: f.Type, Tagged: name != "", Quoted: strings.Contains(options, "string"),
					GoName: f.Name, Index: index, Depth: inherited[i].Depth, Omitted: inherited[i].Omitted || strings.Contains(options, "omit"),
				})
			case !slices.Contains(structs, inner):
				structs = append(structs, inner)
				inherited = append(inherited, Field{Index: index, Depth: inherited[i].Depth + 1, Omitted: inherited[i].Omitted || inner != f.Type})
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
