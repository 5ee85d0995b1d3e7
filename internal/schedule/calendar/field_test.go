package calendar_test

import (
	"testing"
	"time"

	"github.com/capbus/gocap/internal/schedule/calendar"
)

func TestAStepMaySpanItsWholeRange(t *testing.T) {
	t.Parallel()
	from := time.Date(2026, 3, 4, 5, 6, 0, 0, time.UTC)
	for expression, want := range map[string]string{
		"*/60 * * * *": "2026-03-04 06:00", "0 */24 * * *": "2026-03-05 00:00", "0 0 1 */12 *": "2027-01-01 00:00",
		"1,10-14/5 * * * *": "2026-03-04 05:10", "30/30 * * * *": "2026-03-04 05:30", "0 0 * * */7": "2026-03-08 00:00",
		"*/90 * * * *": "", "*/0 * * * *": "", "5-70/60 * * * *": "",
	} {
		got := ""
		if c, _, err := calendar.Parse(expression, "", 0); err == nil {
			got = c.Next(from).Format("2006-01-02 15:04")
		}
		if got != want {
			t.Errorf("%q is next due at %q, want %q", expression, got, want)
		}
	}
}

// The ticks of a stored schedule must not depend on the parser's release.
func TestRangesThatWrapAroundKeepTheirValues(t *testing.T) {
	t.Parallel()
	for expression, list := range map[string]string{
		"0 22-2 * * *":       "0 22,23,0,1,2 * * *",
		"0 24-2 * * *":       "0 0,1,2 * * *",
		"60/15 * * * *":      "0,15,30,45 * * * *",
		"0 0 30-0 * *":       "0 0 30,31 * *",
		"0 0 1 NOV-0 *":      "0 0 1 11,12 *",
		"0 0 * * FRI-mon/2":  "0 0 * * FRI,SUN,MON",
		"0 0 * * 6-3/3":      "0 0 * * SAT,MON",
		"0 0 13 * 20-1":      "0 0 13 * *",
		"0 0 L-3,28-2/2 * *": "0 0 L-3,28,30,1 * *",
	} {
		got, _, err := calendar.Parse(expression, "", 0)
		if err != nil {
			t.Errorf("%q is refused: %v", expression, err)
			continue
		}
		want, _, err := calendar.Parse(list, "", 0)
		if err != nil {
			t.Fatal(err)
		}
		at := time.Date(2026, 3, 4, 5, 6, 0, 0, time.UTC)
		for range 20 {
			next := want.Next(at)
			if !got.Next(at).Equal(next) {
				t.Errorf("%q is due at %s after %s, want %s", expression, got.Next(at), at, next)
				break
			}
			at = next
		}
	}
}
