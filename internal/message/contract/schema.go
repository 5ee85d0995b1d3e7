package contract

import (
	"encoding/json"
	"fmt"
	"go/token"
	"reflect"
	"slices"
	"strconv"
	"time"

	"github.com/capbus/gocap/internal/message/jsonbody"
	"github.com/capbus/gocap/internal/message/msgtype"
	"github.com/capbus/gocap/internal/message/payload"
	"github.com/capbus/gocap/transport"
)

// maxNodes bounds a schema, which repeats a type wherever it is used.
const maxNodes = 5000

// The types and formats of JSON Schema that the comparison treats specially.
const (
	typeObject  = "object"
	typeString  = "string"
	typeInteger = "integer"
	typeNumber  = "number"

	formatTime     = "date-time"
	formatTimeSpan = "time-span"
)

// schema is the part of JSON Schema that Go types need.
type schema struct {
	Types      []string           `json:"type,omitempty"` // one, and then "null" if that is possible
	Format     string             `json:"format,omitempty"`
	Properties map[string]*schema `json:"properties,omitempty"`
	// Required has the fields that a sender always writes, or that a receiver needs.
	Required []string `json:"required,omitempty"`
	Items    *schema  `json:"items,omitempty"`
	Values   *schema  `json:"additionalProperties,omitempty"`
	Length   int      `json:"maxItems,omitempty"`     // of a Go array
	Keys     string   `json:"x-gocap-keys,omitempty"` // the type of a map's keys, unless they are plain strings

	// A schema without Types has one of these.
	Unchecked string `json:"x-gocap-not-checked,omitempty"` // the reason
	Repeats   int    `json:"x-gocap-repeats,omitempty"`     // it is the type so many levels up
}

func typed(name, format string) *schema { return &schema{Types: []string{name}, Format: format} }

func (s *schema) orNull() *schema {
	if len(s.Types) == 1 {
		s.Types = append(s.Types, "null")
	}
	return s
}

func (s *schema) nullable() bool { return len(s.Types) > 1 }

func (s *schema) String() string {
	if s.Format == "" {
		return s.Types[0]
	}
	return s.Types[0] + " (" + s.Format + ")"
}

func (s *schema) valid() bool {
	if s == nil || len(s.Types) == 0 {
		return s != nil && (s.Unchecked != "" || s.Repeats > 0)
	}
	for _, property := range s.Properties {
		if !property.valid() {
			return false
		}
	}
	return (s.Items == nil || s.Items.valid()) && (s.Values == nil || s.Values.valid())
}

// schemaOf describes a type as its codec writes it.
func schemaOf(use msgtype.Use) *schema {
	switch {
	case use.Type == reflect.TypeFor[*transport.Message]():
		return &schema{Unchecked: "the raw message"}
	case payload.NamingOf(use.Codec) == payload.UnknownNaming:
		return &schema{Unchecked: fmt.Sprintf("the codec %T", use.Codec)}
	}
	return (&describer{use: use}).describe(use.Type)
}

type describer struct {
	use   msgtype.Use
	outer []reflect.Type
	nodes int
}

func (d *describer) describe(t reflect.Type) *schema {
	d.nodes++
	switch {
	case d.nodes > maxNodes:
		return &schema{Unchecked: "too large a type"}
	case t.Kind() == reflect.Pointer:
		return d.describe(t.Elem()).orNull()
	case t == reflect.TypeFor[time.Time]():
		return typed(typeString, formatTime)
	case t == reflect.TypeFor[time.Duration]() && string(d.encode(t)) != "0":
		return typed(typeString, formatTimeSpan)
	case t == reflect.TypeFor[json.Number]():
		return typed(typeNumber, "")
	case t == reflect.TypeFor[json.RawMessage]():
		return &schema{Unchecked: "raw JSON"}
	case d.use.Sends && jsonbody.EncodesItself(t), !d.use.Sends && jsonbody.DecodesItself(t):
		return &schema{Unchecked: "the custom marshaler of " + msgtype.FullName(t)}
	case slices.Contains(d.outer, t):
		return &schema{Repeats: len(d.outer) - slices.Index(d.outer, t)}
	}
	d.outer = append(d.outer, t)
	defer func() { d.outer = d.outer[:len(d.outer)-1] }()
	return d.byKind(t)
}

func (d *describer) byKind(t reflect.Type) *schema {
	switch zero := reflect.Zero(t); {
	case t.Kind() == reflect.Int, t.Kind() == reflect.Uint: // the file must be the same on every platform
		return typed(typeInteger, t.Kind().String()+"64")
	case zero.CanInt(), zero.CanUint():
		return typed(typeInteger, t.Kind().String())
	case zero.CanFloat():
		return typed(typeNumber, "")
	case t.Kind() == reflect.Bool:
		return typed("boolean", "")
	case t.Kind() == reflect.String:
		return typed(typeString, "")
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8 && !jsonbody.EncodesItself(t.Elem()):
		return typed(typeString, "byte").orNull()
	case t.Kind() == reflect.Array:
		return &schema{Types: []string{"array"}, Items: d.describe(t.Elem()), Length: t.Len()}
	case t.Kind() == reflect.Slice:
		return &schema{Types: []string{"array", "null"}, Items: d.describe(t.Elem())}
	case t.Kind() == reflect.Map:
		return &schema{Types: []string{typeObject, "null"}, Values: d.describe(t.Elem()), Keys: keysOf(t.Key())}
	case t.Kind() == reflect.Struct:
		return d.object(t)
	}
	return &schema{Unchecked: "the type " + msgtype.FullName(t)}
}

func keysOf(t reflect.Type) string {
	switch {
	case jsonbody.EncodesItself(t), jsonbody.DecodesItself(t):
		return msgtype.FullName(t)
	case t.Kind() == reflect.String:
		return ""
	}
	return t.Kind().String()
}

func (d *describer) object(t reflect.Type) *schema {
	s := typed(typeObject, "")
	s.Properties = map[string]*schema{}
	for _, f := range jsonbody.Fields(t) {
		if f.Fallback || f.Shadowed || f.Clashes {
			continue
		}
		property := d.describe(f.Type)
		if f.Quoted && len(property.Types) > 0 && slices.Contains([]string{typeInteger, typeNumber, "boolean"}, property.Types[0]) {
			property.Format = "quoted-" + property.Types[0]
			property.Types[0] = typeString
		}
		name := d.nameOf(f)
		s.Properties[name] = property
		if !f.Omitted && (d.use.Sends || f.Type.Kind() != reflect.Pointer) {
			s.Required = append(s.Required, name)
		}
	}
	slices.Sort(s.Required)
	return s
}

// nameOf asks the codec, which may have a naming convention.
func (d *describer) nameOf(f jsonbody.Field) string {
	probe := reflect.StructField{Name: f.Name, Type: reflect.TypeFor[int]()}
	if f.Tagged {
		probe.Name = f.GoName
		probe.Tag = reflect.StructTag("json:" + strconv.Quote(f.Name+","))
	}
	if !token.IsExported(probe.Name) { // an embedded struct
		probe.Name = "Embedded"
	}
	for name := range jsonbody.Members(d.encode(reflect.StructOf([]reflect.StructField{probe}))) {
		return name
	}
	return f.Name
}

// encode returns the zero value of a simple type, or nil if the codec is misconfigured.
func (d *describer) encode(t reflect.Type) []byte {
	body, _ := d.use.Codec.Encode(reflect.Zero(t).Interface())
	return body
}
