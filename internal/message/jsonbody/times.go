package jsonbody

import (
	"bytes"
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"reflect"
	"regexp"
	"strings"
	"time"
)

var compactOffset = regexp.MustCompile(`^(".*:[\d.]+[+-]\d\d)(\d\d)"$`)

// RepairTimes rewrites the offset +0000 as +00:00, and a space after the date as T, where the
// type that t points to has a time.Time. It returns nil if there is nothing to rewrite.
func RepairTimes(body []byte, t reflect.Type) (repaired []byte) {
	if !canDecodeAgain(body, t) {
		return nil
	}
	whole := jsontext.NewDecoder(bytes.NewReader(body), jsonv1.DefaultOptionsV1())
	copied := 0
	repair := json.UnmarshalFromFunc(func(dec *jsontext.Decoder, _ *time.Time) error {
		// A type's own unmarshaler may pass the options on to a decoder with other offsets.
		if dec != whole || dec.PeekKind() != '"' {
			return errors.ErrUnsupported
		}
		raw, err := dec.ReadValue()
		if fixed := repairTime(raw); fixed != nil {
			end := int(dec.InputOffset())
			repaired = append(append(repaired, body[copied:end-len(raw)]...), fixed...)
			copied = end
		}
		return err
	})
	_ = json.UnmarshalDecode(whole, reflect.New(t.Elem()).Interface(), json.WithUnmarshalers(repair)) // the codec reports what else is wrong
	if repaired == nil {
		return nil
	}
	return append(repaired, body[copied:]...)
}

// repairTime returns nil if a JSON string needs no repair, or is no time after it.
func repairTime(raw jsontext.Value) []byte {
	text, err := jsontext.AppendUnquote(nil, raw)
	if err != nil {
		return nil
	}
	fixed := []byte(compactOffset.ReplaceAllString(`"`+strings.Replace(string(text), " ", "T", 1)+`"`, `$1:$2"`))
	if bytes.Equal(fixed, raw) || new(time.Time).UnmarshalJSON(fixed) != nil {
		return nil
	}
	return fixed
}
