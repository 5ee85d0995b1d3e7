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

	"github.com/capbus/gocap/internal/message/jsonbody"
	"github.com/capbus/gocap/internal/metadata/sagastore"
)

// identity returns the value for sagastate.Saga.Definition: the version and a checksum. That covers what stored state
// depends on, so that a changed definition is detected even if its Version is not. The way it is computed is part of the
// stored format.
func (d Definition[D]) identity() string {
	shape, _ := dataShape[D]() // Validate reports the error
	sum := sha256.Sum256([]byte(shape + d.stepsText()))
	return fmt.Sprintf("%s-%x", d.version(), sum[:6])
}

// stepsText adds a newer option only where it is used, which keeps released checksums.
func (d Definition[D]) stepsText() string {
	var text []byte
	for _, s := range d.Steps {
		text = fmt.Appendf(text, "\n%s %q %q %q %t %t", s.Name, s.Action.topic, s.Compensate.topic, s.Confirm.topic, s.WithPrevious, s.PointOfNoReturn)
		if s.AlwaysCompensate {
			text = append(text, " always"...)
		}
		if s.doneBeforeStart() { // Await has no topic either
			text = append(text, " before"...)
		}
	}
	return string(text)
}

// describe returns what other processes need to know of the definition.
func (d Definition[D]) describe() sagastore.Definition {
	var s shaper
	_, _ = s.shapeOf(reflect.TypeFor[D](), "", nil) // Validate reports the error
	return sagastore.Definition{Identity: d.identity(), Steps: d.stepsText(), Fields: s.paths, Abort: d.abortRules()}
}

func dataShape[D any]() (string, error) { return new(shaper).shapeOf(reflect.TypeFor[D](), "", nil) }

// shaper collects the path and the kind of every value in a type.
type shaper struct{ paths []string }

// shapeOf describes the JSON form of a type, without the names of types or the order of fields.
func (s *shaper) shapeOf(t reflect.Type, path string, parents []reflect.Type) (string, error) {
	p := reflect.PointerTo(t)
	if slices.Contains(parents, t) || p.Implements(reflect.TypeFor[json.Unmarshaler]()) || p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) {
		return s.opaque(path), nil
	}
	collected := len(s.paths)
	shape, err := s.shapeByKind(t, path, parents)
	// Stored checksums describe a type that has only UnmarshalJSONFrom by its kind, where that is possible.
	if err != nil && jsonbody.DecodesItself(t) {
		s.paths = s.paths[:collected]
		return s.opaque(path), nil
	}
	return shape, err
}

func (s *shaper) opaque(path string) string {
	s.paths = append(s.paths, path+":opaque")
	return "opaque"
}

func (s *shaper) shapeByKind(t reflect.Type, path string, parents []reflect.Type) (string, error) {
	path += ":" + t.Kind().String()
	s.paths = append(s.paths, path)
	parents = append(parents, t)
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		elem, err := s.shapeOf(t.Elem(), path, parents)
		return t.Kind().String() + " " + elem, err
	case reflect.Struct:
		return s.structShape(t, path, parents)
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return "", fmt.Errorf("%s has no JSON form", t)
	case reflect.Interface:
		if t.NumMethod() > 0 {
			return "", fmt.Errorf("the interface %s cannot be decoded", t)
		}
	}
	return t.Kind().String(), nil
}

func (s *shaper) structShape(t reflect.Type, path string, parents []reflect.Type) (string, error) {
	var fields []string
	var errs []error
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "-" {
			continue
		}
		if !f.IsExported() && isProtobuf(t) {
			return "", fmt.Errorf("%s is a message of Protobuf; %s", t, wrapProtobuf)
		}
		if !f.IsExported() && !f.Anonymous {
			errs = append(errs, fmt.Errorf("field %s of %s would be lost between steps; export it, or tag it `json:\"-\"`", f.Name, t))
			continue
		}
		if name == "" && !f.Anonymous {
			name = f.Name
		}
		shape, err := s.shapeOf(f.Type, path+"/"+name+","+options, parents)
		fields = append(fields, name+","+options+":"+shape)
		errs = append(errs, err)
	}
	slices.Sort(fields)
	return "{" + strings.Join(fields, " ") + "}", errors.Join(errs...)
}
