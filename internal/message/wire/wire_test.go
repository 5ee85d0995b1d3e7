package wire_test

import (
	"bytes"
	"encoding/json"
	"maps"
	"testing"

	"github.com/capbus/gocap/internal/message/wire"
)

func TestHeadersRoundTrip(t *testing.T) {
	t.Parallel()
	for _, h := range []map[string]string{
		nil,
		{},
		{"cap-msg-id": "1", "traceparent": "00-ab-cd-01", "empty": ""},
		{"html <&>": "\u2028 \" \\ \n"},
	} {
		back, err := wire.DecodeHeaders(wire.EncodeHeaders(h))
		if err != nil || back == nil || !maps.Equal(back, h) {
			t.Errorf("%q came back as %q, %v", h, back, err)
		}
	}
}

// TestUnreadableHeaders: never a nil map, whatever the row holds.
func TestUnreadableHeaders(t *testing.T) {
	t.Parallel()
	for in, bad := range map[string]bool{"": false, "null": false, "{}": false, "[]": true, `{"a":1}`: true, "\xff": true} {
		h, err := wire.DecodeHeaders([]byte(in))
		if h == nil || (err != nil) != bad {
			t.Errorf("%q: %v, %v", in, h, err)
		}
	}
}

// TestPlainHeadersAreAsTheStandardLibraryHasThem, both ways.
func TestPlainHeadersAreAsTheStandardLibraryHasThem(t *testing.T) {
	t.Parallel()
	many := map[string]string{}
	for c := range rune(300) {
		many[string(c)] = string(c)
		sameAsJSON(t, map[string]string{"k": "a" + string(c) + "b"})
		sameAsJSON(t, map[string]string{"a" + string(c) + "b": "v", "": ""})
	}
	sameAsJSON(t, many)
	sameAsJSON(t, map[string]string{"\xff": "v"})
	for _, text := range []string{
		`{"a":"b"}`, ` { "a" : "b" , "c" : "d" } `, `{"a":"b","a":"c"}`, `{}`, `{ }`, `{"a":"b",}`, `{"a"}`, `{"a":"b"} x`, `{"a":"b"`, `{"a":1}`, `{`, `{"`,
		`{"a":"b}`, `{"a":"\u0062"}`, "{\"a\":\"b\x7f\"}", `[{"a":"b"}]`, `{"a":"b"}{"c":"d"}`, `{,"a":"b"}`, `{"a" "b"}`,
	} {
		want := map[string]string{}
		wantErr := json.Unmarshal([]byte(text), &want)
		got, err := wire.DecodeHeaders([]byte(text))
		if (err == nil) != (wantErr == nil) || err == nil && !maps.Equal(got, want) {
			t.Errorf("%s: %q, %v; want %q, %v", text, got, err, want, wantErr)
		}
	}
}

func sameAsJSON(t *testing.T, h map[string]string) {
	t.Helper()
	want, err := json.Marshal(h)
	if err != nil {
		t.Fatal(err)
	}
	if got := wire.EncodeHeaders(h); !bytes.Equal(got, want) {
		t.Errorf("%q: %s, want %s", h, got, want)
	}
	var back map[string]string
	if err := json.Unmarshal(want, &back); err != nil {
		t.Fatal(err)
	}
	if got, err := wire.DecodeHeaders(want); err != nil || !maps.Equal(got, back) {
		t.Errorf("%s: %q, %v; want %q", want, got, err, back)
	}
}

func usual() map[string]string {
	return map[string]string{
		"cap-msg-id": "01990000-0000-7000-8000-000000000001", "cap-msg-name": "order.paid", "cap-msg-type": "OrderPaid",
		"cap-corr-id": "01990000-0000-7000-8000-000000000001", "cap-corr-seq": "0", "cap-senttime": "2026-01-02T03:04:05.123456789Z",
	}
}

func BenchmarkEncodeHeaders(b *testing.B) {
	h := usual()
	b.ReportAllocs()
	for b.Loop() {
		wire.EncodeHeaders(h)
	}
}

func BenchmarkDecodeHeaders(b *testing.B) {
	text := wire.EncodeHeaders(usual())
	b.ReportAllocs()
	for b.Loop() {
		if _, err := wire.DecodeHeaders(text); err != nil {
			b.Fatal(err)
		}
	}
}

func FuzzDecodeHeaders(f *testing.F) {
	for _, s := range []string{
		`{"a":"b"}`, "null", `{}`, `{"a":"b","c":"d"}`, `{"a":"b",}`, `{,"a":"b"}`, `{"a":"b","a":"c"}`, `{"a":"<&>"}`, `{"a" : "b"}`,
		`{"a":"b"`, `{"a"}`, `{"a":}`, `{"a":"b"}}`, `{"a":"\u00e4"}`, `{"ä":"ö"}`, "{\"a\":\"\x7f\"}", "{\"a\":\"\n\"}", `{"a":"b" }`, `{"A":"b","a":"c"}`,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := wire.DecodeHeaders(b)
		if h == nil {
			t.Fatal("no map")
		}
		want := map[string]string{}
		if werr := json.Unmarshal(b, &want); (werr == nil) != (err == nil) && len(b) > 0 || werr == nil && !maps.Equal(h, want) {
			t.Fatalf("%q was read as %q, %v; want %q, %v", b, h, err, want, werr)
		}
		if err == nil {
			back, err := wire.DecodeHeaders(wire.EncodeHeaders(h))
			if err != nil || !maps.Equal(h, back) {
				t.Fatalf("%q became %q, %v", h, back, err)
			}
		}
	})
}

// FuzzEncodeHeaders: whatever names and values are, they come back, invalid UTF-8
// replaced, and the bytes are the same each time.
func FuzzEncodeHeaders(f *testing.F) {
	f.Add("a", "b", "cap-msg-id", "1")
	f.Add("", "\x00", "\xff", "\u2028<>&\"\\")
	f.Fuzz(func(t *testing.T, k1, v1, k2, v2 string) {
		clean := func(s string) string { return string([]rune(s)) }
		h, want := map[string]string{k1: v1, k2: v2}, map[string]string{clean(k1): clean(v1), clean(k2): clean(v2)}
		if len(h) != len(want) {
			return // they are one name then, and either value will do
		}
		b := wire.EncodeHeaders(h)
		got, err := wire.DecodeHeaders(b)
		if err != nil || !maps.Equal(got, want) {
			t.Errorf("%q came back as %q, %v", h, got, err)
		}
		if again := wire.EncodeHeaders(h); string(again) != string(b) {
			t.Errorf("%q, then %q", b, again)
		}
	})
}
