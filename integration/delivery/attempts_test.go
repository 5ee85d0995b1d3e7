package delivery

import (
	"context"
	"errors"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestAttemptsAreStoredUntilTheMessageIsErased(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 4)
		bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(
			subscribe.To("a", func(context.Context, int) error { return subscribe.Reject(errors.New("secret")) })))
		op, err := bus.Operator()
		harness.Must(t, err)
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "a", 1))
		var m *operator.Message
		attempts := func() int {
			all, err := op.Attempts(t.Context(), m)
			harness.Must(t, err)
			return len(all)
		}
		testwait.Eventually(t, "the attempt is stored", func() bool {
			l, err := op.List(t.Context(), operator.Filter{Box: operator.Received}, operator.Page{Limit: 1})
			if harness.Must(t, err); len(l.Messages) > 0 {
				m = l.Messages[0]
			}
			return m != nil && attempts() == 1
		})
		_, err = op.Erase(t.Context(), operator.Received, m.ID)
		if harness.Must(t, err); attempts() > 0 { // m is not marked as erased, so this reads the table
			t.Error("the attempt was not erased")
		}
	})
}
