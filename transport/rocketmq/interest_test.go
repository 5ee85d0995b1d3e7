package rocketmq

import (
	"slices"
	"testing"
)

func TestRemovalsMergeInAnyOrder(t *testing.T) {
	t.Parallel()
	own := interest{Patterns: []string{"placed", "paid"}, Routes: []namedRoute{{"paid", "orders", "PAID"}}}
	removed := own.with(own.removal([]string{"paid", "unknown"})).current()
	again := removed.addition(own)
	for _, merged := range []interest{own.with(removed), removed.with(own)} {
		if got := merged.current(); !slices.Equal(got.Patterns, []string{"placed"}) || len(got.Routes) > 0 {
			t.Errorf("after the removal, the interest is %+v", got)
		}
		if merged.covers(again) {
			t.Error("the returning subscription would not be recorded")
		}
	}
	for _, merged := range []interest{again.with(removed), removed.with(again)} {
		if got := merged.current(); len(got.Patterns) != 2 || len(got.Routes) != 1 {
			t.Errorf("after the subscription has returned, the interest is %+v", got)
		}
	}
}
