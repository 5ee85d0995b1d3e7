package jobs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestDuplicateLeavesTheTransactionUsable(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8)
		api := newAPI(t, store)
		once := cap.WithID(cap.IDFor("receipt.due", "order-17"))
		err := api.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
			harness.Must(t, api.Publish(ctx, tx, "receipt.due", "rolled back", once))
			return harness.ErrRollback
		})
		if !errors.Is(err, harness.ErrRollback) {
			t.Fatal(err)
		}
		harness.Must(t, api.Publish(t.Context(), cap.NoTx, "receipt.due", "first", once))
		harness.Must(t, api.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
			if err := api.Publish(ctx, tx, "receipt.due", "second", once); !errors.Is(err, cap.ErrDuplicate) {
				t.Errorf("the second Publish returned %v", err)
			}
			err := api.PublishMany(ctx, tx,
				cap.Outgoing{Topic: "receipt.due", Msg: "beside a duplicate"},
				cap.Outgoing{Topic: "receipt.due", Msg: "third", Opts: []cap.PublishOption{once}})
			if !errors.Is(err, cap.ErrDuplicate) {
				t.Errorf("PublishMany returned %v", err)
			}
			return api.Publish(ctx, tx, "invoice.due", "another topic", cap.WithID(cap.IDFor("invoice.due", "order-17")))
		}))

		j := new(harness.Journal)
		startWorker(t, store, harness.Subscribe("*.due", j.Handle))
		harness.WaitStoreIdle(t, store)
		j.Exactly(t, []string{"first", "another topic"})
	})
}

func TestConcurrentRequestsWithOneKeyMakeOneJob(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		const keys, repeats = 10, 6
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 12)
		api := newAPI(t, store)
		var accepted atomic.Int64
		harness.Concurrently(keys*repeats, repeats, func(i int) {
			key := fmt.Sprint(i / repeats)
			first := false
			request := func(ctx context.Context, tx cap.Tx) error {
				err := api.Publish(ctx, tx, "export.requested", key, cap.WithID(cap.IDFor("export.requested", "ann", key)))
				first = err == nil
				if errors.Is(err, cap.ErrDuplicate) {
					return nil
				}
				return err
			}
			err := api.JoinTx(t.Context(), request)
			for kind == harness.MongoDB && errors.Is(err, storage.ErrConflict) { // it does not wait for the other transaction
				err = api.JoinTx(t.Context(), request)
			}
			if err != nil {
				t.Error(err)
			} else if first {
				accepted.Add(1)
			}
		})
		j := new(harness.Journal)
		startWorker(t, store, harness.Subscribe("export.requested", j.Handle))
		harness.WaitStoreIdle(t, store)
		if accepted.Load() != keys || j.Len() != keys {
			t.Errorf("%d requests were accepted and %d jobs ran, want %d", accepted.Load(), j.Len(), keys)
		}
	})
}

func TestIDIsCommonToAllTenantsAndExcludesATimer(t *testing.T) {
	t.Parallel()
	api := newAPI(t, harness.NewStore(t, "sqlite"), func(o *cap.Options) {
		o.TenantHeader = "tenant"
		o.Timers = true
	})
	publish := func(tenant string, parts ...string) error {
		return api.Publish(cap.ContextWithTenant(t.Context(), tenant), cap.NoTx, "job", "x", cap.WithID(cap.IDFor("job", parts...)))
	}
	harness.Must(t, errors.Join(publish("acme", "acme", "17"), publish("initech", "initech", "17"), publish("acme", "17")))
	if err := publish("initech", "17"); !errors.Is(err, storage.ErrOtherTenant) {
		t.Errorf("another tenant's job with the same id got %v", err)
	}
	err := api.Publish(t.Context(), cap.NoTx, "job", "x", cap.WithID(cap.IDFor("job", "18")), cap.WithTimer("t"))
	if err == nil || errors.Is(err, cap.ErrDuplicate) {
		t.Errorf("a timer with an id got %v", err)
	}
}

func TestInboxDropsAJobThatTheOutboxHasForgotten(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8)
		j := new(harness.Journal)
		bus := startWorker(t, store, harness.Subscribe("job", j.Handle))
		op, id := operatorOf(t, bus), cap.IDFor("job", "17")
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "job", "first", cap.WithID(id)))
		harness.WaitStoreIdle(t, store)
		_, err := op.Delete(t.Context(), operator.Published, id)
		harness.Must(t, err)
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "job", "second", cap.WithID(id)))
		harness.WaitStoreIdle(t, store)
		j.Exactly(t, []string{"first"})

		_, err = op.Replay(t.Context(), operator.Filter{Box: operator.Received, MessageID: id}, operator.Bulk{ConfirmReplay: true})
		harness.Must(t, err)
		harness.WaitStoreIdle(t, store)
		j.Exactly(t, []string{"first", "first"})
	})
}

func TestLatestOnlyHoldsWhileJobsWait(t *testing.T) {
	t.Parallel()
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.NewStore(t, kind)
		api, j := newAPI(t, store), new(harness.Journal)
		release := make(chan struct{})
		worker := startWorker(t, store, harness.Subscribe("product.changed", held(j, release), subscribe.Ordered(), subscribe.LatestOnly()))
		request := func(text string) {
			harness.Must(t, api.Publish(t.Context(), cap.NoTx, "product.changed", text, cap.WithKey("lamp")))
		}
		request("running")
		j.Wait(t, 1)
		request("replaced")
		request("latest")
		harness.Must(t, worker.Flush(t.Context()))
		close(release)
		j.WaitExactly(t, store.DB(), []string{"running", "latest"})
		request("afterwards")
		j.WaitExactly(t, store.DB(), []string{"running", "latest", "afterwards"})
	})
}

func TestCopyingOldJobsCanBeRepeated(t *testing.T) {
	t.Parallel()
	store := harness.NewStore(t, "postgres")
	api, j := newAPI(t, store), new(harness.Journal)
	copyJob := func(queue, topic, oldID string, payload []byte, due time.Time) error {
		opts := []cap.PublishOption{cap.WithID(cap.IDFor(topic, queue, oldID))}
		if !due.IsZero() {
			opts = append(opts, cap.WithDueAt(due))
		}
		err := api.Publish(t.Context(), cap.NoTx, topic, json.RawMessage(payload), opts...)
		if errors.Is(err, cap.ErrDuplicate) {
			return nil
		}
		return err
	}
	nextMonth := time.Now().AddDate(0, 1, 0).Truncate(time.Second)
	for range 2 {
		harness.Must(t, copyJob("default", "email:welcome", "1", []byte(`{"To":"overdue"}`), time.Now().Add(-time.Hour)))
		harness.Must(t, copyJob("critical", "email:welcome", "1", []byte(`{"To":"active"}`), time.Time{}))
		harness.Must(t, copyJob("default", "email:welcome", "2", []byte(`{"To":"later"}`), nextMonth))
	}
	startWorker(t, store, harness.Subscribe("email:welcome", func(ctx context.Context, mail struct{ To string }) error { return j.Handle(ctx, mail.To) }))
	j.Wait(t, 2)

	op, id := operatorOf(t, api), cap.IDFor("email:welcome", "default", "2")
	later, err := op.Read(t.Context(), operator.Published, id)
	harness.Must(t, err)
	if later.State != operator.Delayed || !later.DueAt.Equal(nextMonth) {
		t.Errorf("the later job is %s, and due at %s", later.State, later.DueAt)
	}
	_, err = op.RunNow(t.Context(), operator.Published, id)
	harness.Must(t, err)
	j.WaitExactly(t, store.DB(), []string{"overdue", "active", "later"})
}
