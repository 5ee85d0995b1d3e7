package jsonbody

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// Mismatch is a value of a body that does not decode into its part of a Go type.
type Mismatch struct {
	Path     string // its steps are joined by dots, and a map's keys, which are data, are *
	Type     reflect.Type
	Expected string // the JSON form of Type
}

// String is the text of a decoding error.
func (m Mismatch) String() string {
	if m.Path == "" {
		return "json: expected " + m.Expected
	}
	return fmt.Sprintf("json: field %.200s: expected %s", m.Path, m.Expected)
}

// PathOf returns the path of an error that encoding/json has returned for the same value, or "" if it is about another.
// Of the path inside a type that decodes itself, it keeps only a field of that type, because the rest may be data.
func (m Mismatch) PathOf(wrong *jsonv1.UnmarshalTypeError) string {
	t := Indirect(m.Type)
	switch {
	case m.Type == wrong.Type:
		return m.Path
	case t == nil, !DecodesItself(t):
		return ""
	case t.Kind() != reflect.Struct:
		return m.Path
	}
	name, _, _ := strings.Cut(wrong.Field, ".")
	f, _ := fieldNamed(Fields(t), name)
	return strings.Trim(m.Path+"."+f.Name, ".")
}

// FindMismatch decodes a body into a new value of the type that t points to. The errors of
// encoding/json quote map keys, and do not locate a type that decodes itself.
func FindMismatch(body []byte, t reflect.Type) (Mismatch, bool) {
	if !canDecodeAgain(body, t) {
		return Mismatch{}, false
	}
	err := json.Unmarshal(body, reflect.New(t.Elem()).Interface(), jsonv1.DefaultOptionsV1(), jsonv1.ReportErrorsWithLegacySemantics(false))
	return MismatchOf(err, t)
}

// canDecodeAgain is false for invalid JSON, because encoding/json/v2 would fill the value up to the error.
func canDecodeAgain(body []byte, t reflect.Type) bool {
	return t != nil && t.Kind() == reflect.Pointer && jsonv1.Valid(body)
}

// MismatchOf describes an error that encoding/json/v2 has returned for a target of type t.
func MismatchOf(err error, t reflect.Type) (Mismatch, bool) {
	semantic, ok := errors.AsType[*json.SemanticError](err)
	if !ok || semantic.GoType == nil {
		return Mismatch{}, false
	}
	fields := fieldsAlong(semantic.JSONPointer, t)
	m := Mismatch{Type: semantic.GoType, Expected: Expected(semantic.GoType)}
	names := make([]string, len(fields))
	for i, f := range fields {
		names[i] = f.Name
	}
	m.Path = strings.Join(names, ".")
	if len(fields) > 0 && fields[len(fields)-1].Quoted && !DecodesItself(Indirect(m.Type)) {
		m.Expected += ", inside a string"
	}
	return m, true
}

// fieldsAlong follows a pointer through a type, as far as the type says what a step means.
func fieldsAlong(pointer jsontext.Pointer, t reflect.Type) (fields []Field) {
	for step := range pointer.Tokens() {
		f, ok := member(Indirect(t), step)
		if !ok {
			break
		}
		fields = append(fields, f)
		t = f.Type
	}
	return fields
}

func member(t reflect.Type, name string) (Field, bool) {
	switch kind := t.Kind(); {
	case DecodesItself(t):
	case kind == reflect.Slice, kind == reflect.Array:
		return Field{Name: name, Type: t.Elem()}, strings.Trim(name, "0123456789") == ""
	case kind == reflect.Map:
		return Field{Name: "*", Type: t.Elem()}, true
	case kind == reflect.Struct:
		return fieldNamed(Fields(t), name)
	}
	return Field{}, false
}

// fieldNamed prefers the exact name, and then one in another case, to one with other delimiters.
func fieldNamed(fields []Field, name string) (Field, bool) {
	for _, matches := range []func(Field) bool{
		func(f Field) bool { return f.Name == name },
		func(f Field) bool { return strings.EqualFold(f.Name, name) },
		func(f Field) bool { return LooseName(f.Name) == LooseName(name) },
	} {
		if i := slices.IndexFunc(fields, matches); i >= 0 {
			return fields[i], true
		}
	}
	return Field{}, false
}

// RawAdvice returns the end of the error for a whole body that does not decode into t, if publisher or handler
// may have used a string or a []byte for encoded JSON. Both travel as a JSON string.
func RawAdvice(bodyIsString bool, t reflect.Type) string {
	t = Indirect(t)
	takesString := t.Kind() == reflect.String || t == reflect.TypeFor[[]byte]()
	if bodyIsString == takesString || DecodesItself(t) {
		return ""
	}
	return "; publish and handle JSON that is already encoded as json.RawMessage"
}
