package cap_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// distant returns the storage behind a link on which each call takes a round trip.
func (r *rig) distant(roundTrip time.Duration) storage.Storage {
	return faultstore.Wrap(r.store, faultstore.Hooks{Before: func(ctx context.Context, _ faultstore.Call) error {
		backoff.Sleep(ctx, roundTrip)
		return ctx.Err()
	}})
}

// wantHistories checks how many messages have stored attempts.
func (r *rig) wantHistories(t *testing.T, n int) {
	t.Helper()
	entries, err := r.store.Entries(t.Context(), storage.EntryQuery{Kind: metadata.Attempts, Limit: n + 100})
	if err != nil || len(entries) != n {
		t.Fatalf("%d messages have stored attempts, want %d: %v", len(entries), n, err)
	}
}

func TestAttemptsAreStoredOverASlowLink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := running(t, cap.Options{})
		reject := subscribe.To("t", func(context.Context, string) error { return subscribe.Reject(errInjected) })
		r.again(t, cap.Options{Storage: r.distant(300 * time.Millisecond)}, reject).start(t)
		r.publishWithKey(t, "k", names("m", 120)...)
		elapse(10 * time.Minute)
		r.wantHistories(t, 120)
	})
}

func TestErasingOverASlowLinkLeavesNoAttempts(t *testing.T) {
	t.Parallel()
	customer := operator.Filter{Box: operator.Received, Key: "k"}
	for name, before := range map[string]func(context.Context, *operator.Operator){
		"after an interrupted erasure": func(ctx context.Context, op *operator.Operator) {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
			defer cancel()
			_, _ = op.EraseMatching(ctx, customer, operator.Bulk{})
		},
		"while they are given up": func(ctx context.Context, op *operator.Operator) {
			_, _ = op.GiveUpMatching(ctx, customer, operator.Bulk{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := running(t, cap.Options{FailedRetryInterval: time.Hour}, subscribe.To("t", func(context.Context, string) error { return errors.New("secret") }))
				r.publishWithKey(t, "k", names("m", 50)...)
				elapse(time.Minute)
				r.wantHistories(t, 50)
				op, err := operator.New(r.distant(100*time.Millisecond), operator.Config{})
				mustDo(t, err)
				var other sync.WaitGroup
				other.Go(func() { before(t.Context(), op) })
				elapse(3 * time.Second)
				_, err = r.op(t).EraseMatching(t.Context(), customer, operator.Bulk{})
				other.Wait()
				mustDo(t, err)
				r.wantHistories(t, 0)
			})
		})
	}
}
