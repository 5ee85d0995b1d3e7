package processor_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/storage"
)

func TestEmptyPollSwitchesToPendingChecks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := newTaker(t, 100, nil)
		k.run()
		time.Sleep(100*time.Second + 500*time.Millisecond)
		if n, polls := k.pendingChecks(), slices.DeleteFunc(k.seen(), func(l pollCall) bool { return l.check }); n != 100 || len(polls) != 2 {
			t.Errorf("in 100 s %d pending-work checks and %d polls, want 100 after the first two", n, len(polls))
		}
		k.publish(1, "t") // the engine is not notified
		time.Sleep(time.Second)
		got := k.take()
		if len(got) != 1 {
			t.Fatalf("%d rows were found within a PollInterval, want 1", len(got))
		}
		was := k.pendingChecks()
		time.Sleep(10 * time.Second) // it is in flight
		if n := k.pendingChecks(); n != was {
			t.Errorf("%d pending-work checks while polls find something", n-was)
		}
		k.finish(t.Context(), storage.Retry, 5500*time.Millisecond, got...)
		k.retry.Later(5500*time.Millisecond, true)
		time.Sleep(5499 * time.Millisecond)
		if got := k.take(); len(got) != 0 {
			t.Errorf("%d rows before they are due", len(got))
		}
		time.Sleep(2 * time.Millisecond)
		if got := k.take(); len(got) != 1 {
			t.Errorf("%d rows when one is due", len(got))
		}
		if k.pendingChecks() == was {
			t.Error("no pending-work check while it was not due")
		}
	})
}

// TestFailedPendingCheckFallsBackToPoll: after it comes a poll, which finds what is there.
func TestFailedPendingCheckFallsBackToPoll(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := newTaker(t, 100, nil)
		k.run()
		time.Sleep(10 * time.Second)
		k.failPendingChecks(errors.New("not now"))
		for range 5 {
			k.publish(1, "t")
			time.Sleep(1600 * time.Millisecond) // a PollInterval, and the wait after an error
			got := k.take()
			if len(got) != 1 {
				t.Fatalf("%d rows were found, want 1", len(got))
			}
			k.finish(t.Context(), storage.Succeed, time.Hour, got...)
			time.Sleep(3 * time.Second)
		}
	})
}
