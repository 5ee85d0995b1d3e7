package transport_test

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/capbus/gocap/transport"
)

// FuzzJSON: what is decoded can be encoded and decoded again to the same, as
// json.Valid says; and whatever is wrong, the error quotes nothing of the body.
func FuzzJSON(f *testing.F) {
	for _, s := range []string{
		"", " ", "null", `{"a":[1,2.50,true,null,"x"]}`, `"\ud800"`, "\xff", `{"a":1} x`, "12345678901234567890", `{"a":1,"a":2}`,
		`[`, `"geheim`, strings.Repeat("[", 20_000), strings.Repeat("[", 9_000) + strings.Repeat("]", 9_000),
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		var v any
		err := transport.JSON.Decode(body, &v)
		body = bytes.TrimPrefix(body, []byte("\uFEFF"))
		blank := len(bytes.TrimSpace(body)) == 0
		if valid := json.Valid(body) || blank; valid != (err == nil) {
			t.Fatalf("valid: %t, decoded with %v", valid, err)
		}
		if err == nil {
			again, err := transport.JSON.Encode(v)
			var back any
			if err == nil {
				err = transport.JSON.Decode(again, &back)
			}
			if err != nil || !reflect.DeepEqual(v, back) {
				t.Fatalf("%.100q came back as %.100q, %v", body, again, err)
			}
		}
		// A text of the body's own, in places where errors of encoding/json quote.
		const secret = "geheim31337"
		var card struct{ Number int8 }
		quoted, _ := json.Marshal(secret + string(body))
		for _, b := range [][]byte{
			append([]byte(`{"Number":`), append(quoted, '}')...), append([]byte(secret), body...), append(bytes.Clone(body), secret...),
		} {
			if err := transport.JSON.Decode(b, &card); err != nil && strings.Contains(err.Error(), "31337") {
				t.Fatalf("the error quotes the body: %v", err)
			}
		}
	})
}

// FuzzCheckTopic: what is accepted fits every table and broker.
func FuzzCheckTopic(f *testing.F) {
	for _, s := range []string{"", "a", "a.*", "#", "a*.b", "a\x00", "\xff", strings.Repeat("é", 127), strings.Repeat("é", 128), ".", "..#"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, topic string) {
		fits := topic != "" && len(topic) <= 255 && utf8.ValidString(topic) && !strings.Contains(topic, "\x00")
		if got := transport.CheckPattern(topic) == nil; got != fits {
			t.Errorf("CheckPattern(%q) accepts: %t", topic, got)
		}
		wild := strings.Contains("."+topic+".", ".*.") || strings.Contains("."+topic+".", ".#.")
		if got := transport.IsPattern(topic); got != wild {
			t.Errorf("IsPattern(%q) = %t", topic, got)
		}
		if got := transport.CheckTopic(topic) == nil; got != (fits && !wild) {
			t.Errorf("CheckTopic(%q) accepts: %t", topic, got)
		}
		if !wild && !transport.Match(topic, topic) || !transport.Match("#", topic) {
			t.Errorf("%q does not match itself, or #", topic)
		}
	})
}
