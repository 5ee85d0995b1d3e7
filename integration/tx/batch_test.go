package tx

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const badEntry = "bad"

// smallLedger returns a store on a small pool, with the table that book writes to.
func smallLedger(t *testing.T, kind string) *gormstore.Store {
	t.Helper()
	store := harness.OpenStore(t, kind, harness.NewDSN(t, kind), 4)
	harness.Must(t, store.DB().Exec("CREATE TABLE entries (id varchar(40))").Error)
	return store
}

// book writes before it fails, so that only a rollback removes the bad entry.
func book(_ context.Context, tx *gorm.DB, id string) error {
	err := tx.Exec("INSERT INTO entries VALUES (?)", id).Error
	if id == badEntry {
		return errors.Join(err, harness.ErrRollback)
	}
	return err
}

func bookAll(ctx context.Context, tx *gorm.DB, ids []string) error {
	failed := subscribe.BatchErrors{}
	for i, id := range ids {
		failed[i] = book(ctx, tx, id)
	}
	return failed
}

// handleEntries publishes ten good entries, a repeat and a bad one, and checks that only the bad one loses an attempt.
func handleEntries(t *testing.T, store *gormstore.Store, s subscribe.Subscription) (good []string) {
	t.Helper()
	for i := range 10 {
		good = append(good, strconv.Itoa(i))
	}
	var out []cap.Outgoing
	for _, id := range slices.Insert(slices.Clone(good), 5, good[0], badEntry) {
		out = append(out, cap.Outgoing{Topic: "entry", Msg: id})
	}
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(s),
		func(o *cap.Options) { o.Concurrency, o.FailedRetryCount, o.ImmediateRetries = 1, 1, 0 })
	harness.Must(t, bus.PublishMany(t.Context(), cap.NoTx, out...))
	waitReceived(t, store, len(out))
	if failed := harness.Strings(t, store.DB(), "SELECT last_error FROM cap_received WHERE retries > 0 OR status <> 2"); len(failed) != 1 {
		t.Errorf("failures: %q, want one", failed)
	}
	return good
}

func waitReceived(t *testing.T, store *gormstore.Store, n int) {
	t.Helper()
	testwait.Eventually(t, "the messages are final", func() bool {
		return harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received WHERE expires_at IS NOT NULL") == n
	})
}

func onceBy(tracker idempotency.Tracker) subscribe.Option {
	return subscribe.With(idempotency.Middleware(tracker, idempotency.JSONKey(func(id string) string { return id })))
}

func onceInTable(t *testing.T, store *gormstore.Store, cfg gormtracker.Config) subscribe.Option {
	t.Helper()
	tracker := gormtracker.New(store.DB(), cfg)
	harness.Must(t, tracker.Migrate(t.Context()))
	return onceBy(tracker)
}

func TestSharedCommitWithATrackerHasEachEffectOnce(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	inInbox, whole := gormtracker.Config{Tx: cap.TxFromContext}, subscribe.Batch(12, 200*time.Millisecond)
	for name, subscription := range map[string]func(*testing.T, *gormstore.Store) subscribe.Subscription{
		"batch": func(t *testing.T, store *gormstore.Store) subscribe.Subscription {
			t.Helper()
			return subscribe.ToBatch("entry", gormstore.Handle(bookAll), whole, onceInTable(t, store, inInbox))
		},
		"SharedTx": func(t *testing.T, store *gormstore.Store) subscribe.Subscription {
			t.Helper()
			return subscribe.To("entry", gormstore.Handle(book), subscribe.SharedTx(12), onceInTable(t, store, inInbox))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			harness.EachKind(t, func(t *testing.T, kind string) {
				t.Helper()
				store := smallLedger(t, kind)
				good := handleEntries(t, store, subscription(t, store))
				harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT id FROM entries"), good)
			})
		})
	}
}

// Such a tracker would keep its keys if the shared commit failed.
func TestSharedCommitIsRefusedBehindATrackerWithKeysElsewhere(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		store := smallLedger(t, kind)
		bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(
			subscribe.To("entry", gormstore.Handle(book), subscribe.SharedTx(12), onceBy(memtracker.New(memtracker.Config{})))))
		harness.PublishRange(t, bus, "entry", 0, 10)
		waitReceived(t, store, 10)
		refused := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received WHERE status <> 2 AND last_error LIKE '%Config.Tx%'")
		if entries := harness.Int(t, store.DB(), "SELECT count(*) FROM entries"); refused != 10 || entries != 0 {
			t.Errorf("%d messages are refused, and %d have had an effect", refused, entries)
		}
	})
}

// Without Config.Tx, each key has a transaction, and so a connection, until the handler returns.
func TestBatchDoesNotWaitForItsOwnTracker(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		store := smallLedger(t, kind)
		var j harness.Journal
		j.Exactly(t, handleEntries(t, store, subscribe.ToBatch("entry", func(ctx context.Context, ids []string) error {
			if slices.Contains(ids, badEntry) {
				return harness.ErrRollback
			}
			for _, id := range ids {
				_ = j.Handle(ctx, id)
			}
			return nil
		}, subscribe.Batch(12, 200*time.Millisecond), onceInTable(t, store, gormtracker.Config{}))))
	})
}

func TestBatchCommitsNothingForADeletedMessage(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, kind := range []string{"postgres", "mariadb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			store := smallLedger(t, kind)
			var deleted atomic.Pointer[string]
			bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(
				subscribe.ToBatch("entry", gormstore.Handle(func(ctx context.Context, tx *gorm.DB, ids []string) error {
					if deleted.CompareAndSwap(nil, &ids[0]) {
						err := store.DB().Exec("DELETE FROM cap_received WHERE body = ?", fmt.Appendf(nil, "%q", ids[0])).Error
						if err != nil {
							t.Error(err)
						}
					}
					return bookAll(ctx, tx, ids)
				}), subscribe.Batch(10, harness.Never))))
			ids := harness.PublishRange(t, bus, "entry", 0, 10)
			waitHandled(t, store, 9)
			ids = slices.DeleteFunc(ids, func(id string) bool { return id == *deleted.Load() })
			harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT id FROM entries"), ids)
		})
	}
}
