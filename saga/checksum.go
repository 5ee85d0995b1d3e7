package saga

import (
	"crypto/sha256"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// identity is sagastate.Saga.Definition. It covers what stored state depends on, so that
// a changed definition is detected even if its Version is not. The way it is computed is
// part of the stored format.
func (d Definition[D]) identity() string {
	shape, _ := dataShape[D]() // Validate reports the error
	text := []byte(shape)
	for _, s := range d.Steps {
		text = fmt.Appendf(text, "\n%s %q %q %q %t %t", s.Name, s.Action.topic, s.Compensate.topic, s.Confirm.topic, s.WithPrevious, s.PointOfNoReturn)
	}
	sum := sha256.Sum256(text)
	return fmt.Sprintf("%s-%x", d.version(), sum[:6])
}

func dataShape[D any]() (string, error) { return shapeOf(reflect.TypeFor[D](), nil) }

// shapeOf describes the JSON form of a type, without the names of types or the order of fields.
func shapeOf(t reflect.Type, parents []reflect.Type) (string, error) {
	p := reflect.PointerTo(t)
	if slices.Contains(parents, t) || p.Implements(reflect.TypeFor[json.Unmarshaler]()) || p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) {
		return "opaque", nil
	}
	parents = append(parents, t)
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		elem, err := shapeOf(t.Elem(), parents)
		return t.Kind().String() + " " + elem, err
	case reflect.Struct:
		return structShape(t, parents)
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return "", fmt.Errorf("%s has no JSON form", t)
	case reflect.Interface:
		if t.NumMethod() > 0 {
			return "", fmt.Errorf("the interface %s cannot be decoded", t)
		}
	}
	return t.Kind().String(), nil
}

func structShape(t reflect.Type, parents []reflect.Type) (string, error) {
	var fields []string
	var errs []error
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "-" {
			continue
		}
		if !f.IsExported() && !f.Anonymous {
			errs = append(errs, fmt.Errorf("field %s of %s would be lost between steps; export it, or tag it `json:\"-\"`", f.Name, t))
			continue
		}
		if name == "" && !f.Anonymous {
			name = f.Name
		}
		shape, err := shapeOf(f.Type, parents)
		fields, errs = append(fields, name+","+options+":"+shape), append(errs, err)
	}
	slices.Sort(fields)
	return "{" + strings.Join(fields, " ") + "}", errors.Join(errs...)
}
