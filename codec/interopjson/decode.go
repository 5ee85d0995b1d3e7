package interopjson

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/message/jsonbody"
)

// Decode implements transport.Codec.
func (c Codec) Decode(body []byte, v any) error {
	body, err := jsonbody.Prepare(body)
	if err = errors.Join(err, c.Validate()); err != nil {
		return err
	}
	err = json.Unmarshal(body, v, jsonv1.DefaultOptionsV1(), jsonv1.MatchCaseSensitiveDelimiter(false),
		jsonv1.ReportErrorsWithLegacySemantics(false), json.WithUnmarshalers(json.UnmarshalFromFunc(c.decodeValue)))
	if err != nil {
		return explain(err, reflect.TypeOf(v))
	}
	return nil
}

// decodeValue decodes times and numbers. errors.ErrUnsupported selects the default.
func (c Codec) decodeValue(dec *jsontext.Decoder, p any) error {
	kind := dec.PeekKind()
	if kind != '"' && kind != '0' {
		return errors.ErrUnsupported
	}
	when, isTime := p.(*time.Time)
	span, isSpan := p.(*time.Duration)
	untyped, isAny := p.(*any)
	if ours := isTime || isAny && kind == '0' || isNumber(reflect.ValueOf(p).Elem()); !ours {
		return errors.ErrUnsupported
	}
	token, err := dec.ReadToken()
	if err != nil {
		return err
	}
	switch text := strings.TrimSpace(token.String()); {
	case isTime && kind == '0':
		*when, err = c.parseEpoch(text)
	case isTime:
		*when, err = c.parseTime(text)
	case isSpan && strings.Contains(text, ":"):
		*span, err = parseTimeSpan(text)
	case isAny:
		*untyped = jsonv1.Number(text)
	case !parseNumber(text, p):
		err = expectedError(jsonbody.Expected(reflect.TypeOf(p)))
	}
	return err
}

// parseNumber also accepts 12.0 for an integer, which is how a decimal or double is written.
func parseNumber(text string, p any) bool {
	if jsonv1.Unmarshal([]byte(text), p) == nil {
		return text != "null"
	}
	whole, fraction, _ := strings.Cut(text, ".")
	return strings.Trim(fraction, "0") == "" && whole != "null" && jsonv1.Unmarshal([]byte(whole), p) == nil
}

func isNumber(v reflect.Value) bool {
	return v.Type() == reflect.TypeFor[jsonv1.Number]() || (v.CanInt() || v.CanUint() || v.CanFloat()) && !jsonbody.DecodesItself(v.Type())
}

// expectedError describes the form that a value should have had.
type expectedError string

func (e expectedError) Error() string { return string(e) }

// explain replaces the library's error, which quotes the body.
func explain(err error, target reflect.Type) error {
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return fmt.Errorf("json: the body is invalid or nested too deeply (byte %d)", syntax.ByteOffset)
	}
	mismatch, ok := jsonbody.MismatchOf(err, target)
	if !ok {
		return fmt.Errorf("json: cannot decode into %v", target)
	}
	if expected, ok := errors.AsType[expectedError](err); ok {
		mismatch.Expected = string(expected)
	}
	if wrong, ok := errors.AsType[*json.SemanticError](err); ok && mismatch.Path == "" && mismatch.Type != nil {
		mismatch.Expected += jsonbody.RawAdvice(wrong.JSONKind == '"', mismatch.Type)
	}
	return errors.New(mismatch.String())
}
