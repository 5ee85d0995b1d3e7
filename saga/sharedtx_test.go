package saga_test

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// Command 1 takes the last seat, but cannot do so again after the rollback that the refusal of
// command 2 causes.
func TestRefusalDoesNotRestOnWritesThatAreRolledBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		def := saga.Definition[int]{Name: "seat", Steps: []saga.Step[int]{{Name: "book", Action: saga.Send("book", func(n int) int { return n })}}}
		var taken, offerOver bool
		bus := captest.New(t, def.Coordinator(subscribe.SharedTx(8)), saga.Participant("book", func(ctx context.Context, n int) error {
			switch {
			case n == 0: // lets the others queue up
				time.Sleep(50 * time.Millisecond)
				return nil
			case taken || n == 1 && offerOver:
				return saga.Refuse("no seat")
			}
			tx, err := storage.TxFromContext(ctx)
			if err == nil {
				taken, offerOver = true, true
				tx.(storage.EndNotifier).OnEnd(func(committed bool) { taken = committed })
			}
			return err
		}, subscribe.SharedTx(8), subscribe.Concurrency(1)))
		for n := range 3 {
			if _, err := def.Start(t.Context(), bus, cap.NoTx, strconv.Itoa(n), n); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		if state, err := def.Wait(t.Context(), bus, "2"); err != nil || state.Status != saga.Completed {
			t.Errorf("%s, although the seat is free: %v", state.Status, err)
		}
	})
}
