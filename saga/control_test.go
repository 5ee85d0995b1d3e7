package saga_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

func TestWithdrawnMessageLetsItsDeadlinePass(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		stuck  string // the message that keeps failing
		erase  bool
		status saga.Status
	}{
		"action given up":     {"charge", false, saga.Compensated},
		"reply erased":        {"saga.order.v1", true, saga.Compensated},
		"compensation erased": {"release", true, saga.NeedsAttention},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var withdrawn atomic.Bool
				fault := subscribe.With(func(next subscribe.Handler) subscribe.Handler {
					return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
						if m.Topic == c.stuck && !withdrawn.Load() {
							return subscribe.RetryAfter(24*time.Hour, errors.New("down"))
						}
						return next.Handle(ctx, m)
					})
				})
				same, done := func(n int) int { return n }, func(context.Context, int) error { return nil }
				def := saga.Definition[int]{Name: "order", Steps: []saga.Step[int]{
					{Name: "stock", Action: saga.Send("reserve", same), Compensate: saga.Send("release", same)},
					{Name: "payment", Action: saga.Send("charge", same)},
				}}
				bus := captest.New(t, def.Coordinator(fault), saga.Participant("reserve", done), saga.Participant("release", done, fault),
					saga.Participant("charge", func(context.Context, int) error { return saga.Refuse("declined") }, fault))
				op, err := bus.Operator()
				if _, started := def.Start(t.Context(), bus, cap.NoTx, "1", 1); err != nil || started != nil {
					t.Fatal(err, started)
				}
				time.Sleep(time.Second)
				withdraw := op.GiveUpMatching
				if withdrawn.Store(true); c.erase {
					withdraw = op.EraseMatching
				}
				if res, err := withdraw(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Retrying}}, operator.Bulk{}); err != nil || res.Done != 1 {
					t.Fatalf("%+v, %v", res, err)
				}
				time.Sleep(65 * time.Minute)
				if state, err := def.Get(t.Context(), bus, "1"); err != nil || state.Status != c.status {
					t.Errorf("the saga is %s, want %s: %v", state.Status, c.status, err)
				}
			})
		})
	}
}
