package engine_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// wantSuspects says that rows of a dead process start, so many at once, and
// that callbacks which were not made have not been charged.
func (o *fixture) wantSuspects(n int) {
	o.t.Helper()
	for _, rec := range o.table() {
		if rec.Final && isDue(rec) && rec.Takeovers > 1 {
			o.t.Errorf("a callback that was not made was charged: takeovers %d", rec.Takeovers)
		}
	}
	o.take()
	o.orphans(10, 1)
	o.admit()
	if rs := o.take(); len(rs) != n {
		o.t.Errorf("%d rows of a dead process started, want %d", len(rs), n)
	}
}

// TestPostponedCallbacksHoldNoSlot: of rows that were claimed, too,
// and found the queue full.
func TestPostponedCallbacksHoldNoSlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		defer close(release)
		o := open(t, func(cfg *engine.Config) {
			blocking(release)(cfg)
			cfg.Waiting = 1
		})
		o.insert(2, o.renewer.Current().Number(), 0)
		o.admit()
		o.fail(o.take()...)
		for range 6 {
			o.insertPendingCallback(1)
			o.admit()
		}
		o.wantInFlight(2)
		o.wantSuspects(4)
	})
}

// TestCallbacksOfLostLeaseHoldNoSlot, whether they wait or run.
func TestCallbacksOfLostLeaseHoldNoSlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		o := open(t, blocking(release))
		for range 4 {
			o.insertPendingCallback(1)
		}
		o.admit()
		o.wantInFlight(4)
		o.lose()
		close(release)
		o.wantInFlight(0)
		o.wantSuspects(4)
	})
}

// TestClaimedCallbacksThatDrainLeavesAreNotCharged: they waited when it came.
func TestClaimedCallbacksThatDrainLeavesAreNotCharged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		o := open(t, blocking(release))
		for range 3 {
			o.insertPendingCallback(1)
		}
		o.admit()
		o.Drain()
		o.wantInFlight(1)
		close(release)
		o.Close()
		<-o.done
		o.wantInFlight(0)
		waiting := 0
		for _, rec := range o.table() {
			if isDue(rec) {
				waiting++
				if rec.Takeovers != 1 {
					t.Errorf("charged: takeovers %d", rec.Takeovers)
				}
			}
		}
		if waiting != 2 {
			t.Errorf("%d callbacks are pending, want 2", waiting)
		}
	})
}

// TestUnstoredOutcomeHoldsNoSlot: the lease was lost.
func TestUnstoredOutcomeHoldsNoSlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := open(t, nil)
		o.orphans(4, 1)
		o.admit()
		rs := o.take()
		o.lose()
		for i, r := range rs {
			switch i {
			case 0:
				o.succeed(r)
			case 1:
				o.fail(r)
			case 2:
				o.Release(r)
			default:
				o.Record(r, storage.Outcome{ID: r.ID, Kind: storage.Retry, After: time.Minute})
			}
		}
		o.wantInFlight(0)
		o.wantSuspects(4)
	})
}
