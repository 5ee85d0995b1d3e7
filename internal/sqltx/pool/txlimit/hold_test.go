package txlimit

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitForTheEndOfAHoldBeginsNoNewOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var hold Hold
		_, first := hold.Queue(t.Context())
		_, second := hold.Queue(t.Context())
		time.Sleep(time.Second)
		first(true)
		time.Sleep(hold.Left())
		second(true)
		if left := hold.Left(); left > 0 {
			t.Errorf("a new hold lasts %s", left)
		}
	})
}

// A locked table lets all places in the queue wait at once. Afterwards, the hold may stop workers that need a second connection.
func TestHoldAfterAStallLastsTwiceAsLongAsThat(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const stall = 5 * time.Second
		var hold Hold
		places := make([]func(served bool), 6)
		for i := range places {
			_, places[i] = hold.Queue(t.Context())
		}
		time.Sleep(stall)
		for _, done := range places {
			done(true)
		}
		if left := hold.Left(); left != 2*stall {
			t.Errorf("the hold lasts %s, want %s", left, 2*stall)
		}
	})
}
