package saga_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

func TestFailedBeginOfARefusalIsNoAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		def := saga.Definition[int]{Name: "seat", Steps: []saga.Step[int]{{Name: "book", Action: saga.Send("book", func(n int) int { return n })}}}
		var calls atomic.Int64
		var failed atomic.Bool
		bus := captest.NewWith(t, func(o *cap.Options) {
			o.Storage = faultstore.Wrap(o.Storage, faultstore.Hooks{Before: func(ctx context.Context, c faultstore.Call) error {
				if _, inHandler := cap.InfoFromContext(ctx); inHandler && c.Method == "Begin" && calls.Load() == 1 && !failed.Swap(true) {
					return errors.New("connection reset")
				}
				return nil
			}})
		}, def.Coordinator(), saga.Participant("book", func(context.Context, int) error {
			calls.Add(1)
			return saga.Refuse("no seat")
		}, subscribe.FailedRetryCount(1)))
		if _, err := def.Start(t.Context(), bus, cap.NoTx, "1", 1); err != nil {
			t.Fatal(err)
		}
		if state, err := def.Wait(t.Context(), bus, "1"); err != nil || state.Status != saga.Compensated || calls.Load() != 2 {
			t.Errorf("%s after %d calls: %v", state.Status, calls.Load(), err)
		}
	})
}
