package jobs

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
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

func TestOnlyItsKeyWaitsForThePostponedCallbackOfAJobThatIsRequestedAgain(t *testing.T) {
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
		var postponed, ready atomic.Bool
		callback := func(o *cap.Options) {
			o.FailedThresholdCallback = func(ctx context.Context, f cap.FailedInfo) {
				if ready.Load() {
					j.Add("callback for " + string(f.Message.Body))
				} else {
					postponed.Store(cap.PostponeCallback(ctx))
				}
			}
		}
		worker := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("receipt.due", send)), callback)
		op := operatorOf(t, worker)
		publish := func(address string, opts ...cap.PublishOption) {
			t.Helper()
			harness.Must(t, worker.Publish(t.Context(), cap.NoTx, "receipt.due", address, opts...))
		}
		publish("wrong", cap.WithKey("k"), cap.WithID(id))
		testwait.Eventually(t, "the callback", postponed.Load)
		testwait.Eventually(t, "the end of the outbox row", func() bool {
			_, _ = op.Delete(t.Context(), operator.Published, id) // it is refused until the row is marked as sent
			return worker.Publish(t.Context(), cap.NoTx, "receipt.due", "right", cap.WithKey("k"), cap.WithID(id)) == nil
		})
		testwait.Eventually(t, "the new publication", func() bool {
			page, err := op.List(t.Context(), operator.Filter{Box: operator.Received, MessageID: id}, operator.Page{})
			return err == nil && len(page.Messages) == 2
		})
		publish("after", cap.WithKey("k"))
		publish("other", cap.WithKey("l"))
		j.Wait(t, 2)
		ready.Store(true)
		harness.WaitStoreIdle(t, store)
		if want := []string{"wrong", "other", `callback for "wrong"`, "right", "after"}; !slices.Equal(j.Entries(), want) {
			t.Errorf("the calls are %q", j.Entries())
		}
	})
}
