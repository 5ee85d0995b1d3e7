package schedule

import (
	"slices"
	"testing"
	"time"
)

func TestOnlyGapsThatAreNotOwedAreForgotten(t *testing.T) {
	t.Parallel()
	gap := func(i int64, owed bool) Gap {
		return Gap{From: time.Unix(2*i, 0), Before: time.Unix(2*i+1, 0), Owed: owed}
	}
	for _, othersOwed := range []bool{false, true} {
		var s State
		var want []Gap
		for i := range int64(maxGaps + 1) {
			g := gap(i, i == 0 || othersOwed)
			s.addGap(g)
			if g.Owed || i != 1 {
				want = append(want, g)
			}
		}
		if !slices.Equal(s.Gaps, want) {
			t.Errorf("the gaps are %v, want %v", s.Gaps, want)
		}
	}
}
