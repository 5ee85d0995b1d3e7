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
	"github.com/capbus/gocap/subscribe"
)

// Expired actions and their cancels call no function of the application, and so use no permit.
func TestLimitedParticipantRecoversFromABurst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const burst, all = 120, 280
		def := saga.Definition[int]{Name: "order", Steps: []saga.Step[int]{
			{Name: "charge", Action: saga.Send("charge", func(n int) int { return n }), Timeout: time.Minute},
		}}
		calls := make(chan time.Time, all)
		bus := captest.NewWith(t, func(o *cap.Options) { o.PollInterval = time.Second }, def.Coordinator(), saga.Participant("charge", func(context.Context, int) error {
			calls <- time.Now()
			return nil
		}, subscribe.RateLimit(1, time.Second)))
		for n := range all {
			if n >= burst {
				time.Sleep(1500 * time.Millisecond)
			}
			if _, err := def.Start(t.Context(), bus, cap.NoTx, strconv.Itoa(n), n); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(20 * time.Second)
		for n := all - 100; n < all; n++ {
			if state, err := def.Get(t.Context(), bus, strconv.Itoa(n)); err != nil || state.Status != saga.Completed {
				t.Fatalf("saga %d is %s: %v", n, state.Status, err)
			}
		}
		for last := <-calls; len(calls) > 0; {
			next := <-calls
			if next.Sub(last) < time.Second {
				t.Fatalf("two calls within %s", next.Sub(last))
			}
			last = next
		}
	})
}
