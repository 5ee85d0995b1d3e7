package saga

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/capbus/gocap/internal/message/jsonbody"
	"github.com/capbus/gocap/transport"
)

// fieldChecker reports the fields of a type that encoding/json drops without an error.
type fieldChecker struct {
	stored bool // a message, unlike stored data, may hide an embedded field on purpose
	seen   map[reflect.Type]bool
}

// member is a JSON name at a depth of embedding.
type member struct {
	name  string
	depth int
}

func (c fieldChecker) check(t reflect.Type) error {
	if c.seen[t] {
		return nil
	}
	c.seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return c.check(t.Elem())
	case reflect.Struct:
		if jsonbody.EncodesItself(t) {
			return jsonbody.CheckInheritedEncoder(t)
		}
		return c.checkMembers(t, t, map[member]bool{}, map[reflect.Type]bool{})
	}
	return nil
}

// checkMembers checks the fields of t, which is the struct outer or is embedded in it.
func (c fieldChecker) checkMembers(outer, t reflect.Type, names map[member]bool, parents map[reflect.Type]bool) error {
	parents[t] = true
	defer delete(parents, t)
	var errs []error
	for f := range t.Fields() {
		tag, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		m, inner := member{name: cmp.Or(tag, f.Name)}, jsonbody.Indirect(f.Type)
		if !c.stored {
			m.depth = len(parents)
		}
		switch {
		case isSkipped(f), parents[inner] && jsonbody.PromotesFields(f):
		case jsonbody.PromotesFields(f):
			errs = append(errs, c.checkMembers(outer, inner, names, parents))
		case !f.IsExported() && f.Anonymous && inner.Kind() != reflect.Struct:
			errs = append(errs, fmt.Errorf("the embedded %s of %s would be lost; give it an exported name", f.Type, outer))
		case !f.IsExported() && !f.Anonymous:
		case names[m]:
			errs = append(errs, fmt.Errorf("%s has two fields with the JSON name %s, which would be lost; rename one, or name the embedded struct", outer, m.name))
		default:
			names[m] = true
			errs = append(errs, c.check(f.Type))
		}
	}
	return errors.Join(errs...)
}

func isSkipped(f reflect.StructField) bool { return f.Tag.Get("json") == "-" }

// encodeData fails for a value that would be different when it is read again, such as one
// whose type encodes but does not decode itself.
func encodeData[D any](data *D) (json.RawMessage, error) {
	encoded, err := transport.JSON.Encode(data)
	if err != nil {
		return nil, err
	}
	decoded, err := decodeData[D](encoded)
	if err != nil {
		return nil, fmt.Errorf("the data cannot be read again: %w", err)
	}
	if path := difference(reflect.ValueOf(data).Elem(), reflect.ValueOf(&decoded).Elem(), "data"); path != "" {
		return nil, fmt.Errorf("%s would change when it is stored as JSON", path)
	}
	return encoded, nil
}

// difference returns the path of the first stored value that differs, or "". It trusts
// interfaces, and types that decode themselves.
func difference(before, after reflect.Value, path string) (found string) {
	same := true
	switch kind := before.Kind(); {
	case jsonbody.DecodesItself(before.Type()), kind == reflect.Interface:
	case kind == reflect.Pointer && !before.IsNil() && !after.IsNil():
		return difference(before.Elem(), after.Elem(), path)
	case kind == reflect.Pointer: // a pointer to nil is read as nil
		same = before.IsNil() || before.Elem().IsZero()
	case kind == reflect.Struct:
		for f := range before.Type().Fields() {
			if found == "" && !isSkipped(f) && (f.IsExported() || f.Anonymous) {
				found = difference(before.FieldByIndex(f.Index), after.FieldByIndex(f.Index), path+"."+f.Name)
			}
		}
	case kind == reflect.Slice, kind == reflect.Array:
		same = before.Len() == after.Len()
		for i := 0; same && found == "" && i < before.Len() && before.Type() != reflect.TypeFor[[]byte](); i++ {
			found = difference(before.Index(i), after.Index(i), path)
		}
	case kind == reflect.Map:
		same = before.Len() == after.Len()
		for key, value := range before.Seq2() {
			if other := after.MapIndex(key); found == "" && other.IsValid() {
				found = difference(value, other, path)
			}
		}
	default:
		same = before.Equal(after)
	}
	if !same {
		return path
	}
	return found
}
