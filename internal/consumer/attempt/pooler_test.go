package attempt

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

const testLease = 15 * time.Second

// fill opens as many of eight transactions as the limit allows.
func fill(ctx context.Context, p *poolerLimit) (open int) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for open < 8 && p.enter(ctx) {
		p.opened()
		open++
	}
	return open
}

// round fills the limit, and ends all transactions in the same way.
func round(t *testing.T, p *poolerLimit, lease int64, starved bool, want int) {
	t.Helper()
	open := fill(t.Context(), p)
	if open != want {
		t.Fatalf("%d transactions have begun under lease %d, want %d", open, lease, want)
	}
	for range open {
		p.leave(txEnd{wasOpen: true, lease: lease, duration: testLease, starved: starved})
	}
}

func TestOutagesLimitNoTransactions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var p poolerLimit
		round(t, &p, 1, true, 8)
		time.Sleep(repeatWithin * testLease)
		round(t, &p, 2, true, 8)
		round(t, &p, 3, false, 8)
	})
}

func TestRepeatedExpiriesHalveTheTransactionsForAWhile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var p poolerLimit
		for i, want := range []int{8, 8, 4, 2, 1} {
			round(t, &p, int64(i+1), true, want)
		}
		round(t, &p, 6, false, 1)
		for want := 1; want <= 8; want++ {
			if got := p.remaining(testLease).Round(testLease); got != time.Duration(9-want)*raiseAfter*testLease {
				t.Errorf("with a limit of %d, the warning would announce %s", want, got)
			}
			time.Sleep(raiseAfter * testLease)
			round(t, &p, 6, false, want)
		}
		if p.limit != 0 {
			t.Errorf("the limit is still %d", p.limit)
		}
	})
}
