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
