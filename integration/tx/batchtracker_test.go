package tx

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// chargeAll is the example of docs/batches.md. Its effects are outside the transaction.
func chargeAll(calls *harness.Journal) func(context.Context, []string) error {
	return func(ctx context.Context, ids []string) error {
		failed := subscribe.BatchErrors{}
		for i, id := range ids {
			if failed[i] = calls.Handle(ctx, id); id == badEntry {
				failed[i] = subscribe.Reject(errors.New("declined"))
			}
		}
		return failed
	}
}

func publishEntries(t *testing.T, bus *cap.Bus, ids ...string) {
	t.Helper()
	var out []cap.Outgoing
	for _, id := range ids {
		out = append(out, cap.Outgoing{Topic: "entry", Msg: id})
	}
	harness.Must(t, bus.PublishMany(t.Context(), cap.NoTx, out...))
}

func TestDeclinedOrderRepeatsNoChargeOfItsBatch(t *testing.T) {
	t.Parallel()
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		store := smallLedger(t, kind)
		var calls harness.Journal
		bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(
			subscribe.ToBatch("entry", chargeAll(&calls), subscribe.Batch(3, harness.Never), onceInTable(t, store, gormtracker.Config{Tx: cap.TxFromContext}))))
		var all []string
		charge := func(keys int, ids ...string) {
			t.Helper()
			all = append(all, ids...)
			publishEntries(t, bus, ids...)
			waitReceived(t, store, len(all))
			harness.SameElements(t, calls.Entries(), all)
			if n := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_processed"); n != keys {
				t.Fatalf("%d keys after %q, want %d", n, ids, keys)
			}
		}
		for place := range 3 {
			charge(2*place+2, slices.Insert([]string{"a" + strconv.Itoa(place), "b" + strconv.Itoa(place)}, place, badEntry)...)
		}
		charge(7, badEntry, badEntry, "c") // the duplicate of a declined order is not processed yet
		if kind == "postgres" {            // as for a role without the DELETE privilege
			harness.Must(t, store.DB().Exec(`CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE insufficient_privilege; END'`).Error)
			harness.Must(t, store.DB().Exec(`CREATE TRIGGER refuse BEFORE DELETE ON cap_processed EXECUTE FUNCTION refuse()`).Error)
			charge(9, "d", badEntry, "e")
		}
	})
}

func TestBatchWithKeysOutsideTheTransactionSendsEachMailOnce(t *testing.T) {
	t.Parallel()
	for name, declare := range map[string]func(*cap.Options){"unchanged": func(*cap.Options) {}, "declared": declareTenants} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store := smallLedger(t, "sqlite")
			var mails harness.Journal
			bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), asTenant(func(*gorm.DB, string) error { return nil }), declare,
				harness.WithSubscriptions(subscribe.ToBatch("entry", chargeAll(&mails), subscribe.Batch(3, harness.Never), onceBy(memtracker.New(memtracker.Config{})))))
			publishEntries(t, bus, "a", badEntry, "b")
			waitReceived(t, store, 3)
			publishEntries(t, bus, "a", "b", "c")
			waitReceived(t, store, 6)
			harness.SameElements(t, mails.Entries(), []string{"a", badEntry, "b", "c"})
		})
	}
}

// declareTenants follows asTenant, and lets the messages of one tenant share a transaction.
func declareTenants(o *cap.Options) {
	o.TenantHeader, o.Middleware[0] = "tenant", subscribe.TxSafe(o.Middleware[0])
}

func TestRowLevelSecurityInSharedTransactions(t *testing.T) {
	t.Parallel()
	insert := func(_ context.Context, tx *gorm.DB, id string) error {
		return tx.Exec("INSERT INTO effects (id) VALUES (?)", id).Error
	}
	insertAll := func(ctx context.Context, tx *gorm.DB, ids []string) (err error) {
		for _, id := range ids {
			err = errors.Join(err, insert(ctx, tx, id))
		}
		return err
	}
	for name, declare := range map[string]func(*cap.Options){"unchanged": func(*cap.Options) {}, "declared": declareTenants} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dsn := harness.NewPostgres(t)
			store := harness.OpenStore(t, "postgres", dsn, 6)
			enter := tenantRole(t, dsn, store)
			harness.ExecPostgres(t, dsn, `CREATE OR REPLACE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
				$$BEGIN INSERT INTO checked VALUES (concat_ws(' ', NEW.id, NEW.tenant, current_setting('app.tenant'))); RETURN NULL; END$$`)
			bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), asTenant(enter), declare, harness.WithSubscriptions(
				subscribe.ToBatch("entry", gormstore.Handle(insertAll), subscribe.Name("entry"), subscribe.Batch(8, 200*time.Millisecond)),
				subscribe.To("entry", gormstore.Handle(insert), subscribe.Name("shared"), subscribe.SharedTx(8), subscribe.Concurrency(1))))
			var out []cap.Outgoing
			for _, tenant := range slices.Repeat([]string{"acme", "zeta"}, 4) {
				out = append(out, cap.Outgoing{Topic: "entry", Msg: tenant, Opts: []cap.PublishOption{cap.WithHeader("tenant", tenant)}})
			}
			harness.Must(t, bus.PublishMany(t.Context(), cap.NoTx, out...))
			waitHandled(t, store, 16)
			harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT role FROM checked"), slices.Repeat([]string{"acme acme acme", "zeta zeta zeta"}, 8))
		})
	}
}

// Each duplicate is in another batch, which waits for the key of the original.
func TestDuplicatesBesideADeclinedOrderAreNotCharged(t *testing.T) {
	t.Parallel()
	store := harness.OpenStore(t, "postgres", harness.NewPostgres(t), 10)
	var calls harness.Journal
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), asTenant(func(*gorm.DB, string) error { return nil }), declareTenants,
		harness.WithSubscriptions(subscribe.ToBatch("entry", chargeAll(&calls), subscribe.Batch(3, 200*time.Millisecond),
			onceInTable(t, store, gormtracker.Config{Tx: cap.TxFromContext}))))
	publishEntries(t, bus, slices.Repeat([]string{"a", "b", badEntry}, 4)...)
	waitReceived(t, store, 12)
	if calls.Count("a") != 1 || calls.Count("b") != 1 {
		t.Errorf("charges: %q", calls.Entries())
	}
}

func TestIgnoredRollbackToASavepointLosesNoWriteOfABatch(t *testing.T) {
	t.Parallel()
	store := smallLedger(t, "sqlite")
	savepoint := func(next subscribe.Handler) subscribe.Handler {
		return subscribe.HandlerFunc(gormstore.Handle(func(ctx context.Context, tx *gorm.DB, m *cap.Message) error {
			return tx.Transaction(func(*gorm.DB) error {
				if err := next.Handle(ctx, m); err != nil || string(m.Body) != `"b"` {
					return err
				}
				return harness.ErrRollback
			})
		}))
	}
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(
		subscribe.ToBatch("entry", gormstore.Handle(bookAll), subscribe.Batch(3, harness.Never),
			subscribe.With(subscribe.OnError(func(context.Context, error) error { return nil }), subscribe.TxSafe(savepoint)))))
	publishEntries(t, bus, "a", "b", "c")
	waitHandled(t, store, 3)
	harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT id FROM entries"), []string{"a", "c"})
}

func TestHandleKeepsItsBatchesBesideATrackerAndSafeMiddleware(t *testing.T) {
	t.Parallel()
	store := smallLedger(t, "sqlite")
	var sizes harness.Journal
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), asTenant(func(*gorm.DB, string) error { return nil }), declareTenants,
		harness.WithSubscriptions(subscribe.ToBatch("entry", gormstore.Handle(func(ctx context.Context, tx *gorm.DB, ids []string) error {
			sizes.Add(strconv.Itoa(len(ids)))
			return bookAll(ctx, tx, ids)
		}), subscribe.Batch(3, harness.Never), subscribe.FailedRetryCount(1), onceInTable(t, store, gormtracker.Config{Tx: cap.TxFromContext}))))
	publishEntries(t, bus, "a", badEntry, "b")
	waitReceived(t, store, 3)
	harness.SameElements(t, sizes.Entries(), []string{"3", "2", "1"})
	harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT id FROM entries"), []string{"a", "b"})
}
