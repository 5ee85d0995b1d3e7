package cap_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// Each takeover is a row write in addition to the insert and the outcome.
func TestBacklogIsTakenOverOnceAndOnlyForASlowHandler(t *testing.T) {
	t.Parallel()
	const n = 2000
	for duration, want := range map[time.Duration]struct{ least, most int64 }{
		time.Millisecond:      {0, 0},
		20 * time.Millisecond: {n / 2, n},
	} {
		synctest.Test(t, func(t *testing.T) {
			var taken atomic.Int64
			j, store := newJournal(), faultstore.Wrap(newStore(), faultstore.Hooks{
				TakeOver: func(ctx context.Context, m faultstore.Member, q storage.Query) (records, error) {
					recs, err := m.TakeOver(ctx, q)
					taken.Add(int64(len(recs)))
					return recs, err
				},
			})
			r := running(t, cap.Options{Storage: store, Concurrency: 2}, subscribe.To("t", j.taking(duration)))
			publishNumbers(t, r, "t", n, 0)
			elapse(n * duration)
			wantNumbers(t, j, n, 0)
			if got := taken.Load(); got < want.least || got > want.most {
				t.Errorf("with a handler of %s, %d rows were taken over, want %d to %d", duration, got, want.least, want.most)
			}
		})
	}
}
