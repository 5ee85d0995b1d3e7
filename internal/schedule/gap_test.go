package schedule

import (
	"slices"
	"testing"
	"time"
)

type hourly struct{ Calendar }

func (hourly) Next(after time.Time) time.Time { return after.Truncate(time.Hour).Add(time.Hour) }

func TestOccurrencesAfterTheStartOfARunningInstanceAreOwed(t *testing.T) {
	t.Parallel()
	at := func(minutes int64) time.Time { return time.Unix(60*minutes, 0) }
	v, gap := view{parse: func(Timing) (Calendar, error) { return hourly{}, nil }}, Gap{From: at(60), Before: at(240)}
	for started, want := range map[int64][]Gap{
		30:  {{From: at(60), Before: at(240), Owed: true}},
		90:  {{From: at(60), Before: at(120), Count: 1}, {From: at(120), Before: at(240), Owed: true}},
		200: {gap},
		240: {gap},
	} {
		if got, changed := v.oweGaps([]Gap{gap}, at(started)); !slices.Equal(got, want) || changed != (want[0] != gap) {
			t.Errorf("started at minute %d: %+v, changed: %t; want %+v", started, got, changed, want)
		}
	}
}
