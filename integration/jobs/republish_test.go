package jobs

import (
	"context"
	"errors"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestFailedJobRunsAgainWhenItIsRequestedAgain(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8)
		j, id := new(harness.Journal), cap.IDFor("receipt.due", "order-17")
		send := func(ctx context.Context, address string) error {
			err := j.Handle(ctx, address)
			if address == "wrong" {
				return subscribe.Reject(errors.New("no such address"))
			}
			return err
		}
		worker := startWorker(t, store, harness.Subscribe("receipt.due", send))
		op := operatorOf(t, worker)
		for _, address := range []string{"wrong", "right", "after the success"} {
			harness.Must(t, worker.Publish(t.Context(), cap.NoTx, "receipt.due", address, cap.WithID(id)))
			harness.WaitStoreIdle(t, store)
			_, err := op.Replay(t.Context(), operator.Filter{Box: operator.Published, MessageID: id}, operator.Bulk{ConfirmReplay: true})
			harness.Must(t, err)
			harness.WaitStoreIdle(t, store)
			_, err = op.Delete(t.Context(), operator.Published, id) // as after SucceedMessageExpiredAfter
			harness.Must(t, err)
		}
		j.Exactly(t, []string{"wrong", "right"})
	})
}
