// Package jsonbody holds what the JSON codecs share. Its texts never quote a body's values.
package jsonbody

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"time"
)

// TrimBOM removes a UTF-8 byte order mark.
func TrimBOM(body []byte) []byte { return bytes.TrimPrefix(body, []byte("\uFEFF")) }

// Prepare removes a byte order mark, and turns an empty body into null.
func Prepare(body []byte) ([]byte, error) {
	body = TrimBOM(body)
	switch {
	case len(bytes.TrimSpace(body)) == 0:
		return []byte("null"), nil
	case bytes.HasPrefix(body, []byte("\xff\xfe")) || bytes.HasPrefix(body, []byte("\xfe\xff")):
		return nil, errors.New("json: the body is UTF-16; send UTF-8")
	}
	return body, nil
}

// maxDepth is the limit of encoding/json, which it applies only when decoding.
const maxDepth = 10000

// CheckDepth refuses output of json.Marshal that json.Unmarshal would refuse.
func CheckDepth(body []byte) error {
	if len(body) > 2*maxDepth && bytes.Count(body, []byte("{"))+bytes.Count(body, []byte("[")) > maxDepth && !json.Valid(body) {
		return errors.New("json: the body exceeds the max depth of 10000 levels, so it could not be decoded")
	}
	return nil
}

// Expected describes the JSON form of a type.
func Expected(t reflect.Type) string {
	t = Indirect(t)
	switch zero := reflect.Zero(t); {
	case t == reflect.TypeFor[time.Time]():
		return `a time with a zone, such as "2006-01-02T15:04:05Z"`
	case DecodesItself(t):
		return "a value that the unmarshaler of " + t.String() + " accepts"
	case zero.CanInt() || zero.CanUint():
		return "a whole number that fits " + t.Kind().String()
	case zero.CanFloat() || t == reflect.TypeFor[json.Number]():
		return "a number such as 1234.5"
	case t.Kind() == reflect.String:
		return "a string"
	case t.Kind() == reflect.Bool:
		return "true or false"
	case isBytes(t):
		return "a base64 string"
	case t.Kind() == reflect.Slice || t.Kind() == reflect.Array:
		return "an array"
	case t.Kind() == reflect.Struct || t.Kind() == reflect.Map:
		return "an object"
	}
	return "null, because JSON cannot fill a " + t.String()
}

func isBytes(t reflect.Type) bool {
	return t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8
}

// Members returns the members of a JSON object, or nil for any other body.
func Members(body []byte) (members map[string]json.RawMessage) {
	if json.Unmarshal(TrimBOM(body), &members) != nil {
		return nil
	}
	return members
}
