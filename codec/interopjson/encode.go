package interopjson

import (
	"bytes"
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"strings"
	"time"
	"unicode"

	"github.com/capbus/gocap/internal/diag/clip"
	"github.com/capbus/gocap/internal/message/jsonbody"
	"github.com/capbus/gocap/transport"
)

// Encode implements transport.Codec.
func (c Codec) Encode(v any) ([]byte, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	if _, raw := v.(jsonv1.RawMessage); raw || c.Names == Unchanged && !c.TimeSpans {
		return transport.JSON.Encode(v)
	}
	// The library has no naming policy, so note where structs start and rename afterwards.
	structs := map[int64]reflect.Type{}
	body, err := json.Marshal(v, jsonv1.DefaultOptionsV1(), json.WithMarshalers(json.MarshalToFunc(func(enc *jsontext.Encoder, p any) error {
		if d, ok := p.(*time.Duration); ok && c.TimeSpans {
			return enc.WriteToken(jsontext.String(formatTimeSpan(*d)))
		}
		if t := reflect.TypeOf(p).Elem(); c.Names != Unchanged && t.Kind() == reflect.Struct && !jsonbody.EncodesItself(t) {
			structs[enc.OutputOffset()] = t
		}
		return errors.ErrUnsupported // use the default encoding
	})))
	if err != nil {
		return nil, clip.Error(err)
	}
	if err := jsonbody.CheckLoss(v, body); err != nil {
		return nil, err
	}
	return c.Names.rename(body, structs)
}

// rename converts the names of the objects that start at the given offsets.
func (n Naming) rename(body []byte, structs map[int64]reflect.Type) ([]byte, error) {
	var out bytes.Buffer
	dec, enc := jsontext.NewDecoder(bytes.NewReader(body), jsontext.AllowInvalidUTF8(true)), jsontext.NewEncoder(&out, jsontext.AllowInvalidUTF8(true))
	byType := map[reflect.Type]map[string]string{}
	byDepth := map[int]map[string]string{}
	for {
		t := structs[dec.InputOffset()]
		token, err := dec.ReadToken()
		if errors.Is(err, io.EOF) {
			return bytes.TrimSpace(out.Bytes()), nil
		} else if err != nil {
			return nil, err
		}
		depth := dec.StackDepth()
		switch inside, count := dec.StackIndex(depth); {
		case token.Kind() == '{':
			if t != nil && byType[t] == nil {
				byType[t] = n.namesOf(t)
			}
			byDepth[depth] = byType[t]
		case inside == '{' && count%2 == 1:
			if name := byDepth[depth][token.String()]; name != "" {
				token = jsontext.String(name)
			}
		}
		if err := enc.WriteToken(token); err != nil {
			return nil, fmt.Errorf("interopjson: convert field names: %w", err)
		}
	}
}

func (n Naming) namesOf(t reflect.Type) map[string]string {
	names := map[string]string{}
	for _, f := range jsonbody.Fields(t) {
		first := []rune(f.Name)[0]
		if !f.Fallback && unicode.IsLetter(first) && (!f.Tagged || unicode.IsUpper(first) != (n == PascalCase)) {
			names[f.Name] = n.convert(f.Name)
		}
	}
	return names
}

var (
	wordStart  = regexp.MustCompile(`([\p{Ll}\d])(\p{Lu})`)
	acronymEnd = regexp.MustCompile(`(\p{Lu})(\p{Lu}(?:[^\P{Ll}s]|s\p{Ll}))`) // HTTPCode, but not the plural IDs
)

func (n Naming) convert(name string) string {
	name = acronymEnd.ReplaceAllString(wordStart.ReplaceAllString(name, "${1}_$2"), "${1}_$2")
	var out []rune
	for word := range strings.FieldsFuncSeq(strings.ToLower(name), func(r rune) bool { return r == '_' || r == '-' }) {
		letters := []rune(word)
		if n == PascalCase || len(out) > 0 {
			letters[0] = unicode.ToUpper(letters[0])
		}
		out = append(out, letters...)
	}
	return string(out)
}
