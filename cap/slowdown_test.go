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

// A row that is left unowned is written once more, by its takeover.
func TestOnlyALastingSlowdownSharesTheBacklog(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		from, to int64 // these calls take 20 ms instead of 1 ms
		shared   bool
	}{
		"brief, at the start":   {1, 10, false},
		"brief, later":          {1001, 1010, false},
		"lasting, at the start": {1, 40, true},
		"lasting, later":        {1001, 1070, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const n = 2000
				var calls, taken atomic.Int64
				j, store := newJournal(), faultstore.Wrap(newStore(), faultstore.Hooks{
					TakeOver: func(ctx context.Context, m faultstore.Member, q storage.Query) (records, error) {
						recs, err := m.TakeOver(ctx, q)
						taken.Add(int64(len(recs)))
						return recs, err
					},
				})
				r := running(t, cap.Options{Storage: store, Concurrency: 2}, subscribe.To("t", func(ctx context.Context, s string) error {
					if i := calls.Add(1); i >= c.from && i <= c.to {
						return j.taking(20*time.Millisecond)(ctx, s)
					}
					return j.taking(time.Millisecond)(ctx, s)
				}))
				publishNumbers(t, r, "t", n, 0)
				elapse(5 * time.Second)
				wantNumbers(t, j, n, 0)
				if shared := taken.Load() > 0; shared != c.shared {
					t.Errorf("%d rows were taken over", taken.Load())
				}
			})
		})
	}
}
