// Package nilcheck finds a nil value inside an interface, which a comparison with nil misses.
package nilcheck

import "reflect"

// IsNil reports whether v is nil, or holds a nil pointer, function, map, channel or slice.
func IsNil(v any) bool {
	switch value := reflect.ValueOf(v); value.Kind() {
	case reflect.Pointer, reflect.Func, reflect.Map, reflect.Chan, reflect.Slice:
		return value.IsNil()
	default:
		return v == nil
	}
}

// IsNilPointer reports whether v is nil or holds a nil pointer. A nil map or slice can be a working implementation.
func IsNilPointer(v any) bool {
	value := reflect.ValueOf(v)
	return v == nil || value.Kind() == reflect.Pointer && value.IsNil()
}
