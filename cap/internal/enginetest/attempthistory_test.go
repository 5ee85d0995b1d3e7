package enginetest

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestTheHistoryOfAKeptFailureEndsWithItsRow(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	type action func(*operator.Operator, context.Context, operator.Box, ...string) (operator.Result, error)
	for name, c := range map[string]struct {
		act        action
		dropWrites bool // as after a crash
		kept, gone time.Duration
	}{
		"deleted":       {act: (*operator.Operator).Delete, kept: -1},
		"retried":       {act: (*operator.Operator).Retry, kept: day - time.Hour, gone: day + 2*time.Hour},
		"write dropped": {act: (*operator.Operator).Retry, dropWrites: true, gone: day + 2*time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var fixed atomic.Bool
				store := testrig.NewStore()
				dropping := faultstore.Wrap(store, faultstore.Hooks{PutEntry: func(ctx context.Context, e storage.Entry, ttl time.Duration) error {
					if e.Kind == metadata.Attempts && c.dropWrites && fixed.Load() {
						return nil
					}
					return store.PutEntry(ctx, e, ttl)
				}})
				r := testrig.Running(t, cap.Options{Storage: dropping, FailedRetryCount: 1}, subscribe.To("t", func(context.Context, int) error {
					if fixed.Load() {
						return nil
					}
					return errors.New("broken")
				}))
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", 1))
				testrig.Elapse(time.Minute)
				id := store.Records(storage.Inbox)[0].ID
				want := func(exists bool) {
					t.Helper()
					if attempts, err := metadata.ReadAttempts(t.Context(), store, id); err != nil || (len(attempts) > 0) != exists {
						t.Fatalf("the history is %+v, %v; want one: %t", attempts, err, exists)
					}
				}
				want(true)
				fixed.Store(true)
				if c.act != nil {
					testrig.Done(t, 1)(c.act(r.MustOperator(t), t.Context(), operator.Received, id.String()))
				}
				testrig.Elapse(time.Minute)
				testrig.MustDo(t, r.Stop(t.Context()))
				if c.kept >= 0 {
					time.Sleep(c.kept)
					want(true)
					time.Sleep(c.gone - c.kept)
				}
				if c.dropWrites {
					testrig.MustDo(t, r.Start(t.Context()))
					testrig.Elapse(time.Hour)
				}
				want(false)
			})
		})
	}
}

// More messages succeed at once than an instance keeps attempts for.
func TestNoHistoryOutlivesTheRowsOfABulkRetry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const part = 1200
		var fixed atomic.Bool
		r := testrig.Running(t, cap.Options{FailedRetryCount: 1}, subscribe.To("t", func(_ context.Context, n string) error {
			if fixed.Load() && n != "0" {
				return nil
			}
			return errors.New("broken")
		}))
		wantHistories := func(want int) {
			t.Helper()
			entries, err := r.Store.Entries(t.Context(), storage.EntryQuery{Kind: metadata.Attempts, Limit: 10 * part})
			if err != nil || len(entries) != want {
				t.Fatalf("%d histories, want %d: %v", len(entries), want, err)
			}
		}
		for range 2 {
			testrig.PublishNumbers(t, r, "t", part, 0)
			testrig.Elapse(time.Minute)
		}
		wantHistories(2 * part)
		fixed.Store(true)
		testrig.Done(t, 2*part)(r.MustOperator(t).RetryMatching(t.Context(), operator.Filter{Box: operator.Received}, operator.Bulk{}))
		testrig.Elapse(2 * time.Minute)
		wantHistories(2 * part)
		testrig.MustDo(t, r.Stop(t.Context()))
		time.Sleep(26 * time.Hour)
		testrig.MustDo(t, r.Start(t.Context()))
		testrig.Elapse(time.Hour)
		wantHistories(2) // of the messages that have failed again
	})
}
