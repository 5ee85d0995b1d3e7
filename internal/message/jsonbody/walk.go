package jsonbody

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

var compactOffset = regexp.MustCompile(`^(".*:[\d.]+[+-]\d\d)(\d\d)"$`)

// RepairTimes rewrites the offset +0000 as +00:00, and a space after the date as T, where t
// has a time.Time. It returns nil if there is nothing to rewrite.
func RepairTimes(body []byte, t reflect.Type) (repaired []byte) {
	copied := 0
	_ = walk(body, t, func(w *walker, f Field, raw []byte) error { // decoding reports invalid bodies
		var text string
		if f.Type != reflect.TypeFor[time.Time]() || json.Unmarshal(raw, &text) != nil {
			return nil
		}
		// time.Time also refuses escapes, such as .NET's \u002B for the plus sign.
		if fixed := compactOffset.ReplaceAllString(`"`+strings.Replace(text, " ", "T", 1)+`"`, `$1:$2"`); fixed != string(raw) && new(time.Time).UnmarshalJSON([]byte(fixed)) == nil {
			end := int(w.InputOffset())
			repaired = append(append(repaired, body[copied:end-len(raw)]...), fixed...)
			copied = end
		}
		return nil
	})
	if repaired == nil {
		return nil
	}
	return append(repaired, body[copied:]...)
}

// Explain names the first value that does not decode into its part of t, or returns "".
// encoding/json does not locate the errors of types that decode themselves.
func Explain(body []byte, t reflect.Type) (problem string) {
	_ = walk(body, t, func(w *walker, f Field, raw []byte) error { // the error only ends the walk
		expected := Expected(f.Type)
		var err error
		if f.Quoted && !DecodesItself(f.Type) {
			var text string
			err = json.Unmarshal(raw, &text)
			raw = []byte(text)
			expected += ", inside a string"
		}
		if err = errors.Join(err, json.Unmarshal(raw, reflect.New(f.Type).Interface())); err != nil {
			problem = Problem(w.path, expected)
		}
		return err
	})
	return problem
}

// Problem is the text of a decoding error.
func Problem(path []string, expected string) string {
	if len(path) == 0 {
		return "json: expected " + expected
	}
	return fmt.Sprintf("json: field %.200s: expected %s", strings.Join(path, "."), expected)
}

// A visitor gets each value that is not null and is decoded as a whole.
type visitor func(w *walker, f Field, raw []byte) error

// walker reads a body along a Go type.
type walker struct {
	*json.Decoder

	body  []byte
	path  []string
	visit visitor
}

func walk(body []byte, t reflect.Type, visit visitor) error {
	if !json.Valid(body) { // this also bounds the recursion
		return errors.New("invalid JSON")
	}
	w := &walker{Decoder: json.NewDecoder(bytes.NewReader(body)), body: body, visit: visit}
	return w.value(Field{Type: t})
}

func (w *walker) value(f Field) error {
	f.Type = Indirect(f.Type)
	if f.Type != nil && !DecodesItself(f.Type) {
		next, kind := bytes.TrimLeft(w.body[w.InputOffset():], " \t\r\n,:")[0], f.Type.Kind()
		if next == '{' && (kind == reflect.Struct || kind == reflect.Map) || next == '[' && (kind == reflect.Slice || kind == reflect.Array) {
			return w.members(f.Type)
		}
	}
	var raw json.RawMessage
	if err := w.Decode(&raw); err != nil || f.Type == nil || string(raw) == "null" {
		return err
	}
	return w.visit(w, f, raw)
}

func (w *walker) members(t reflect.Type) error {
	opening, err := w.Token()
	if err != nil {
		return err
	}
	var fields []Field
	if t.Kind() == reflect.Struct {
		fields = Fields(t)
	}
	for i := 0; w.More(); i++ {
		name := strconv.Itoa(i)
		if opening == json.Delim('{') {
			key, err := w.Token()
			if err != nil {
				return err
			}
			name = fmt.Sprint(key)
		}
		f := member(t, fields, name)
		w.path = append(w.path, f.Name)
		if err := w.value(f); err != nil {
			return err
		}
		w.path = w.path[:len(w.path)-1]
	}
	_, err = w.Token()
	return err
}

// member returns a Field without a Type for an unknown name.
func member(t reflect.Type, fields []Field, name string) Field {
	if t.Kind() == reflect.Map {
		name = "*" // keys are data
	}
	if t.Kind() != reflect.Struct {
		return Field{Name: name, Type: t.Elem()}
	}
	i := slices.IndexFunc(fields, func(f Field) bool { return f.Name == name })
	if i < 0 {
		i = slices.IndexFunc(fields, func(f Field) bool { return strings.EqualFold(f.Name, name) })
	}
	if i < 0 {
		return Field{}
	}
	return fields[i]
}
