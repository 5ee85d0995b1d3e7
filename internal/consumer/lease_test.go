package consumer_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// TestALostLeaseIsNoAttempt, whatever the handler makes of the end of its context;
// the message is handled when there is a lease again.
func TestALostLeaseIsNoAttempt(t *testing.T) {
	t.Parallel()
	for name, answer := range map[string]func(ctx context.Context) error{
		"ctx.Err": func(ctx context.Context) error { return ctx.Err() },
		"another": func(context.Context) error { return errors.New("driver: bad connection") },
		"Reject":  func(ctx context.Context) error { return subscribe.Reject(ctx.Err()) },
		"panic":   func(context.Context) error { panic("cut") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var heartbeats outage
				var cause error
				runs := 0
				r := testrig.Running(t, func(c *testrig.Config) {
					c.Storage = heartbeats.wrap(c.Storage, errLost, "Join", "Beat")
					c.Policy.Count = 1
				}, subscribe.To("t", func(ctx context.Context, _ string) error {
					if runs++; runs > 1 {
						return nil
					}
					heartbeats.on.Store(true)
					<-ctx.Done()
					cause = context.Cause(ctx)
					return answer(ctx)
				}))
				r.Send("t", "1", `"m"`)
				testrig.Elapse(20 * time.Second) // the lease is 15 s
				if rec := r.Record(); rec.Final || rec.Retries != 0 || len(r.Callbacks()) > 0 || !errors.Is(cause, engine.ErrLeaseLost) {
					t.Errorf("row: final %t, %d attempts; %d callbacks; cause %v", rec.Final, rec.Retries, len(r.Callbacks()), cause)
				}
				heartbeats.on.Store(false)
				testrig.Elapse(time.Minute)
				if rec := r.Record(); runs != 2 || rec.Status != storage.Succeeded || rec.Retries != 0 {
					t.Errorf("%d runs, row %+v; want it handled in the second", runs, rec)
				}
			})
		})
	}
}
