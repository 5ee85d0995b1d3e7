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
		dropWrites bool // as in a bulk retry, which is faster than the history
		kept, gone time.Duration
	}{
		"kept":          {kept: 44 * day, gone: 46 * day},
		"deleted":       {act: (*operator.Operator).Delete, kept: -1},
		"retried":       {act: (*operator.Operator).Retry, kept: day - time.Hour, gone: day + 2*time.Hour},
		"write dropped": {act: (*operator.Operator).Retry, dropWrites: true, gone: 46 * day},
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
				want(false)
			})
		})
	}
}
