package gormstore

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyRepeatedLossesTroubleAStore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var store trouble
		for _, step := range []struct {
			what     string
			after    time.Duration
			loses    bool
			troubled bool
		}{
			{"the first loss", 0, true, false},
			{"a loss in the same failover", oneLoss / 2, true, false},
			{"a much later loss", troubledFor, true, false},
			{"a repeated loss", oneLoss, true, true},
			{"a loss while it is troubled", troubledFor - time.Second, true, true},
			{"a pause", troubledFor - time.Second, false, true},
			{"a longer pause", time.Second, false, false},
		} {
			time.Sleep(step.after)
			if step.loses {
				store.lose()
			}
			if got := store.exists(); got != step.troubled {
				t.Errorf("after %s, troubled is %t", step.what, got)
			}
		}
	})
}
