package codec_test

import (
	"math"
	"testing"
	"time"

	"github.com/capbus/gocap/codec/interopjson"
)

// The body is what .NET CAP 10.0.1 sends for a TimeSpan, a DateOnly and a TimeOnly.
const dotNetTimes = `{"Window":"01:30:00","Day":"2026-03-04","At":"10:20:00"}`

func TestInteropReadsAndWritesDotNetTimes(t *testing.T) {
	t.Parallel()
	var typed struct {
		Window time.Duration
		Day    interopjson.DateOnly
		At     time.Duration
	}
	if err := (interopjson.Codec{}).Decode([]byte(dotNetTimes), &typed); err != nil || typed.Window != 90*time.Minute || typed.At != 620*time.Minute {
		t.Fatalf("got %+v, %v", typed, err)
	}
	for _, names := range []interopjson.Naming{interopjson.PascalCase, interopjson.Unchanged} {
		if body, err := (interopjson.Codec{Names: names, TimeSpans: true}).Encode(typed); err != nil || string(body) != dotNetTimes {
			t.Errorf("wrote %s, %v", body, err)
		}
	}
	if body, err := (interopjson.Codec{}).Encode(time.Second); err != nil || string(body) != "1000000000" {
		t.Errorf("without the option: %s, %v", body, err)
	}
	var plain struct{ Day, At time.Time }
	if err := (interopjson.Codec{}).Decode([]byte(dotNetTimes), &plain); err != nil ||
		plain.Day.Format(time.RFC3339) != "2026-03-04T00:00:00Z" || plain.At.Format(time.TimeOnly) != "10:20:00" {
		t.Errorf("got %+v, %v", plain, err)
	}
}

func TestInteropTimeSpans(t *testing.T) {
	t.Parallel()
	c := interopjson.Codec{TimeSpans: true}
	for body, want := range map[string]time.Duration{
		`"00:00:00"`: 0, `"-1.02:03:04.5000000"`: -(26*time.Hour + 3*time.Minute + 4500*time.Millisecond), `"00:00:00.0000001"`: 100,
	} {
		var got time.Duration
		if err := c.Decode([]byte(body), &got); err != nil || got != want {
			t.Errorf("%s: got %s, %v", body, got, err)
		}
		if written, err := c.Encode(want); err != nil || string(written) != body {
			t.Errorf("%s: wrote %s, %v", body, written, err)
		}
	}
	for _, body := range []string{`"24:00:00"`, `"00:60:00"`, `"10675199.02:48:05.4775807"`} {
		wantError(t, c.Decode([]byte(body), new(time.Duration)), "a duration such as")
	}
	wantError(t, c.Decode([]byte(`"2026-02-30"`), new(interopjson.DateOnly)), "a date such as")
}

func FuzzTimeSpan(f *testing.F) {
	f.Add(int64(math.MinInt64), "1.02:03:04.5")
	f.Add(int64(math.MaxInt64), "-10:20")
	f.Fuzz(func(t *testing.T, n int64, text string) {
		c, want := interopjson.Codec{TimeSpans: true}, time.Duration(n)
		var got time.Duration
		_ = c.Decode([]byte(`"`+text+`"`), &got) // it must not panic
		body, err := c.Encode(want)
		if err != nil || c.Decode(body, &got) != nil || got != want.Truncate(100) {
			t.Errorf("%d: wrote %s, %v, and read %d", n, body, err, got)
		}
	})
}
