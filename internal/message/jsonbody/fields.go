package jsonbody

import (
	"cmp"
	"encoding"
	jsonv1 "encoding/json"
	"encoding/json/v2"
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
	// Fallback is set for a map or raw JSON with the option "embed". It has the members without a field, and no name in a body.
	Fallback bool

	GoName  string
	Index   []int // for reflect.Value.FieldByIndex
	Depth   int   // the number of embedded structs around it
	Omitted bool  // it may be left out, by omitempty, omitzero or a nil embedded pointer
	OfGorm  bool  // it is a field of gorm.Model, to which no program can add a tag

	Shadowed bool // JSON leaves it out, because another field with its name prevails
	Clashes  bool // JSON leaves it out, together with its equals of that name
}

// Required reports whether a handler cannot notice that a body lacks the field.
func (f Field) Required() bool {
	return !f.Omitted && !slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map, reflect.Interface}, f.Type.Kind())
}

// Fields returns the fields of a struct and of those embedded in it, shallowest first.
func Fields(t reflect.Type) (fields []Field) {
	structs := []reflect.Type{t}
	inherited := []Field{{}} // by the fields of each of them
	for i := 0; i < len(structs); i++ {
		isRepeated := slices.Contains(structs[:i], structs[i]) // JSON then follows none of its embedded structs
		for f := range structs[i].Fields() {
			tag := f.Tag.Get("json")
			name, options, _ := strings.Cut(tag, ",")
			inner := Indirect(f.Type)
			index := slices.Concat(inherited[i].Index, f.Index)
			isEmbeddedStruct := f.Anonymous && inner.Kind() == reflect.Struct
			switch {
			case tag == "-" || !f.IsExported() && !isEmbeddedStruct:
			case !PromotesFields(f):
				fallback := hasEmbedOption(f) && (inner.Kind() == reflect.Map || inner == reflect.TypeFor[jsonv1.RawMessage]())
				fields = append(fields, Field{
					Name: cmp.Or(name, f.Name), Type: f.Type, Tagged: name != "", Quoted: strings.Contains(options, "string"), Fallback: fallback,
					GoName: f.Name, Index: index, Depth: inherited[i].Depth, Omitted: inherited[i].Omitted || strings.Contains(options, "omit"),
					OfGorm: structs[i].PkgPath() == "gorm.io/gorm" && structs[i].Name() == "Model",
				})
			case !isRepeated:
				structs = append(structs, inner)
				inherited = append(inherited, Field{Index: index, Depth: inherited[i].Depth + 1, Omitted: inherited[i].Omitted || inner != f.Type})
			}
		}
	}
	for i := range fields {
		markRivals(fields, i)
	}
	return fields
}

// markRivals applies JSON's rule for fields with one name: the shallowest prevails, and then the tagged one.
func markRivals(fields []Field, i int) {
	f := &fields[i]
	hasEqual := false
	for j, other := range fields {
		switch {
		case j == i || other.Name != f.Name || other.Fallback != f.Fallback || other.Depth > f.Depth:
		case other.Depth < f.Depth || other.Tagged && !f.Tagged:
			f.Shadowed = true
		case other.Tagged == f.Tagged:
			hasEqual = true
		}
	}
	f.Clashes = hasEqual && !f.Shadowed
}

// PromotesFields reports whether JSON treats the fields of f as those of the struct that has f.
func PromotesFields(f reflect.StructField) bool {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	isEmbedded := f.Anonymous && name == "" || f.IsExported() && hasEmbedOption(f)
	return isEmbedded && Indirect(f.Type).Kind() == reflect.Struct
}

// hasEmbedOption reports whether a field has the option "embed" and no name, beside which JSON ignores that option.
func hasEmbedOption(f reflect.StructField) bool {
	name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
	return name == "" && slices.Contains(strings.Split(options, ","), "embed")
}

// Indirect removes pointers from a type, which may be nil.
func Indirect(t reflect.Type) reflect.Type {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

// DecodesItself reports whether JSON decodes t with a method of t. That does not include json.Number,
// whose methods only implement the rules of encoding/json.
func DecodesItself(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	hasDecoder := implements[json.Unmarshaler](p) || implements[json.UnmarshalerFrom](p) || implements[encoding.TextUnmarshaler](p)
	return hasDecoder && t != reflect.TypeFor[jsonv1.Number]()
}

// EncodesItself reports whether JSON encodes t with a method of t. That does not include json.Number.
func EncodesItself(t reflect.Type) bool {
	return hasEncoder(reflect.PointerTo(t)) && t != reflect.TypeFor[jsonv1.Number]()
}

// hasEncoder ignores the methods that only a pointer to t has.
func hasEncoder(t reflect.Type) bool {
	return implements[json.Marshaler](t) || implements[json.MarshalerTo](t) || implements[encoding.TextMarshaler](t) || implements[encoding.TextAppender](t)
}

func implements[I any](t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[I]())
}
