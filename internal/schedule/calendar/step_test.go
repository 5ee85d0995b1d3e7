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
