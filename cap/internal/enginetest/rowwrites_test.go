package enginetest

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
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
			j, store := testrig.NewJournal(), faultstore.Wrap(testrig.NewStore(), faultstore.Hooks{
				TakeOver: func(ctx context.Context, m faultstore.Member, q storage.Query) (testrig.Records, error) {
					recs, err := m.TakeOver(ctx, q)
					taken.Add(int64(len(recs)))
					return recs, err
				},
			})
			r := testrig.Running(t, cap.Options{Storage: store, Concurrency: 2}, subscribe.To("t", j.Taking(duration)))
			testrig.PublishNumbers(t, r, "t", n, 0)
			testrig.Elapse(n * duration)
			testrig.WantNumbers(t, j, n, 0)
			if got := taken.Load(); got < want.least || got > want.most {
				t.Errorf("with a handler of %s, %d rows were taken over, want %d to %d", duration, got, want.least, want.most)
			}
		})
	}
}
