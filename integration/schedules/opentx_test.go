package schedules

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport/memqueue"
)

// The transaction cancels more timers than one poll reads, and all are due before the other timer.
func TestOpenTransactionDelaysOnlyItsOwnTimers(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, kind := range []string{"postgres", "mariadb", "mongodb"} {
		for _, owned := range []bool{true, false} {
			t.Run(fmt.Sprint(kind, " owned=", owned), func(t *testing.T) {
				t.Parallel()
				store, j := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 10), new(harness.Journal)
				options := func(o *cap.Options) { o.Timers, o.BatchSize, o.FallbackWindow = true, 4, time.Minute }
				bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), options, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)))
				if !owned {
					bus = harness.NewBus(t, store, nil, options)
				}
				errTooSlow, errRollback := errors.New("a timer has fired"), errors.New("roll back")
				for delay := 2 * time.Second; ; delay *= 2 {
					var names []string
					for i := range 21 {
						names = append(names, fmt.Sprint(delay, i))
						harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", names[i], cap.WithTimer(names[i]), cap.WithDelay(delay)))
					}
					err := bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
						for _, name := range names[:20] {
							if cancelled, err := bus.CancelTimer(ctx, tx, name); err != nil && !errors.Is(err, storage.ErrConflict) {
								return err
							} else if !cancelled {
								return errTooSlow
							}
						}
						j.WaitFor(t, names[20:])
						if j.Count(names[0]) > 0 {
							t.Error("a timer has fired while its cancellation was open")
						}
						return errRollback
					})
					if errors.Is(err, errRollback) {
						j.WaitFor(t, names)
						return
					} else if !errors.Is(err, errTooSlow) {
						t.Fatal(err)
					}
				}
			})
		}
	}
}
