package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"
)

func TestParseTime(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	for text, want := range map[string]string{
		"90m": "2026-03-10T10:30:00Z", "2d": "2026-03-08T12:00:00Z", "2026-03-01": "2026-03-01T00:00:00Z",
		"2026-03-01T14:30+02:00": "2026-03-01T12:30:00Z", "2026-03-01T14:30:05Z": "2026-03-01T14:30:05Z",
		"": "", "5": "", "-1h": "", "999999d": "", "2026-03-01T14:30": "", "0001-01-01": "",
	} {
		if got, err := parseTime(text, now); formatTime(got) != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %s, %v; want %q", text, got, err, want)
		}
	}
}

func FuzzParseTime(f *testing.F) {
	f.Add("65535d")
	f.Add("2026-03-01T14:30Z")
	f.Fuzz(func(t *testing.T, text string) {
		now := time.Now()
		got, err := parseTime(text, now)
		if err == nil && (got.IsZero() || got.After(now) && !strings.Contains(text, "-")) {
			t.Errorf("%q gives %s, which disables the filter or has overflowed", text, got)
		}
	})
}

func FuzzEscape(f *testing.F) {
	f.Add("\x1b[2J\u009b\x9b\x7f\u202e\r\n\t订单\\")
	f.Fuzz(func(t *testing.T, text string) {
		if got := escape(text); !utf8.ValidString(got) || strings.ContainsFunc(got, unicode.IsControl) {
			t.Errorf("%q is printed as %q", text, got)
		}
		var decoded string
		encoded, err := json.Marshal(text)
		if err == nil {
			err = json.Unmarshal([]byte(escape(string(encoded))), &decoded)
		}
		if err != nil || decoded != string([]rune(text)) {
			t.Errorf("the JSON of %q reads back as %q: %v", text, decoded, err)
		}
	})
}
