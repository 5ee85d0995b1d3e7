package gormstore

import "reflect"

// errorStructs returns the structs among err and the errors it wraps, so that the
// fields of a driver's error can be read without importing the driver.
func errorStructs(err error) []reflect.Value {
	var found []reflect.Value
	if v := reflect.Indirect(reflect.ValueOf(err)); v.Kind() == reflect.Struct {
		found = append(found, v)
	}
	switch e := err.(type) { //nolint:errorlint // this walks the tree itself
	case interface{ Unwrap() error }:
		found = append(found, errorStructs(e.Unwrap())...)
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			found = append(found, errorStructs(inner)...)
		}
	}
	return found
}
