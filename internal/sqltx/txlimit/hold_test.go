package txlimit

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestNewHoldIsBasedOnTheOldestPlace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var hold Hold
		defer hold.End()
		hold.Queue(t.Context())
		time.Sleep(3 * time.Second)
		_, done := hold.Queue(t.Context())
		done(true)
		if left := hold.Left(); left < 3*time.Second {
			t.Errorf("the hold lasts %s, which is less than a wait in the queue", left)
		}
	})
}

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
