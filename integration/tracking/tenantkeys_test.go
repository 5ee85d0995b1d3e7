package tracking

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/idempotency/redistracker"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

func TestEveryTrackerKeepsTenantsApart(t *testing.T) {
	t.Parallel()
	t.Run("memory", func(t *testing.T) {
		t.Parallel()
		testTenantKeys(t, memtracker.New(memtracker.Config{}))
	})
	t.Run("redis", func(t *testing.T) {
		t.Parallel()
		opts, err := redis.ParseURL(testenv.Redis(t))
		must(t, err)
		client := redis.NewClient(opts)
		t.Cleanup(func() { must(t, client.Close()) })
		testTenantKeys(t, redistracker.New(client, redistracker.Config{Prefix: newName(), Retention: 10 * time.Minute}))
	})
	each(t, func(t *testing.T, d database) {
		t.Helper()
		db := d.openNew(t).DB()
		testTenantKeys(t, tracker(t, db, gormtracker.Config{}))
		joining := tracker(t, db, gormtracker.Config{TablePrefix: "joining_"})
		must(t, db.Transaction(func(tx *gorm.DB) error {
			testTenantKeys(t, joining.In(tx))
			return nil
		}))
	})
}

// A call without a tenant stores the plain key, as every call did in the formats up to 11.
func testTenantKeys(t *testing.T, tr idempotency.Tracker) {
	t.Helper()
	errDeclined := errors.New("declined")
	of := func(tenant string) context.Context { return cap.ContextWithTenant(t.Context(), tenant) }
	want := func(tenant, key string, runs bool) {
		t.Helper()
		had, err := tr.HasProcessed(of(tenant), key)
		must(t, err)
		ran := false
		must(t, tr.Once(of(tenant), key, func(context.Context) error {
			ran = true
			return nil
		}))
		if ran != runs || had == runs {
			t.Errorf("key %s of tenant %q: HasProcessed is %t, and the function has run: %t", key, tenant, had, ran)
		}
	}
	fail := func(tenant, key string) {
		t.Helper()
		if err := tr.Once(of(tenant), key, func(context.Context) error { return errDeclined }); !errors.Is(err, errDeclined) {
			t.Errorf("key %s of tenant %q: %v", key, tenant, err)
		}
	}
	want("a", "new", true)
	fail("b", "new")
	want("b", "new", true)
	want("a", "new", false)
	want("b", "new", false)
	want("", "new", false)

	fail("a", "old")
	want("", "old", true)
	must(t, tr.MarkAsProcessed(of("b"), "old"))
	want("a", "old", false)

	must(t, tr.MarkAsProcessed(of("a"), "marked"))
	want("", "marked", false)
	want("a", "marked", false)
	want("b", "marked", true)

	must(t, tr.Once(of("a"), "outer", func(ctx context.Context) error {
		return tr.Once(ctx, "inner", func(context.Context) error { return nil })
	}))
	want("b", "inner", true)
}

func TestTenantsKeepTheirKeysAndBatchesInASharedTransaction(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d database) {
		t.Helper()
		store := d.openNew(t)
		tr := tracker(t, store.DB(), gormtracker.Config{Tx: cap.TxFromContext})
		once := subscribe.With(idempotency.Middleware(tr, idempotency.JSONKey(func(order string) string { return order })))
		batches := make(chan string, 100)
		charge := func(ctx context.Context, orders []string) error {
			batches <- cap.TenantFromContext(ctx) + " " + strings.Join(slices.Sorted(slices.Values(orders)), " ")
			failed := subscribe.BatchErrors{}
			if i := slices.Index(orders, "declined"); i >= 0 {
				failed[i] = subscribe.Reject(errors.New("declined"))
			}
			return failed
		}
		book := gormstore.Handle(func(ctx context.Context, tx *gorm.DB, order string) error {
			return write(tx, cap.TenantFromContext(ctx)+order)
		})
		bus := captest.NewWith(t, func(o *cap.Options) {
			o.Storage = store
			o.TenantHeader = "tenant"
		}, subscribe.ToBatch("paid", charge, once, subscribe.Batch(3, time.Hour), subscribe.Name("charge")),
			subscribe.To("paid", book, once, subscribe.SharedTx(3), subscribe.Name("book")))
		for _, round := range [][2]string{{"a", "a 7 8 declined"}, {"b", "b 7 8 declined"}, {"a", "a declined"}, {"b", "b declined"}} {
			must(t, bus.PublishMany(cap.ContextWithTenant(t.Context(), round[0]), cap.NoTx,
				cap.Outgoing{Topic: "paid", Msg: "7"}, cap.Outgoing{Topic: "paid", Msg: "declined"}, cap.Outgoing{Topic: "paid", Msg: "8"}))
			if got := <-batches; got != round[1] {
				t.Fatalf("the batch is %q, want %q", got, round[1])
			}
			captest.Drain(t, bus)
		}
		for _, id := range []string{"a7", "a8", "b7", "b8"} {
			wantEffects(t, store.DB(), id, 1)
		}
	})
}

func TestNoTenantIsSkippedWhereverAPurgeEnds(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d database) {
		t.Helper()
		db := d.openNew(t).DB()
		tr := tracker(t, db, gormtracker.Config{})
		for purged := range 4 {
			must(t, db.Exec("DELETE FROM cap_processed").Error)
			for _, tenant := range []string{"a", "b", "c", "d"} {
				ran := false
				must(t, tr.Once(cap.ContextWithTenant(t.Context(), tenant), "order 7", func(context.Context) error {
					ran = true
					return nil
				}))
				if !ran {
					t.Errorf("tenant %s was skipped after purges of %d keys", tenant, purged)
				}
				must(t, db.Exec("DELETE FROM cap_processed WHERE key_hash IN "+
					"(SELECT key_hash FROM (SELECT key_hash FROM cap_processed ORDER BY added_at LIMIT ?) oldest)", purged).Error)
			}
		}
	})
}

func TestAFunctionMayTakeItsTenantsRole(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	db, role := databases()[1].openNew(t).DB(), newName()
	must(t, db.Exec("CREATE ROLE "+role).Error)
	t.Cleanup(func() { must(t, db.Exec("DROP ROLE "+role).Error) })
	tr, ctx := tracker(t, db, gormtracker.Config{}), cap.ContextWithTenant(t.Context(), "a")
	takeRole := func(ctx context.Context) error {
		tx, _ := gormtracker.TxFromContext(ctx)
		return tx.Exec("SELECT set_config('role', ?, true)", role).Error
	}
	must(t, tr.Once(ctx, "own transaction", takeRole))
	must(t, db.Transaction(func(tx *gorm.DB) error { return tr.In(tx).Once(ctx, "caller's transaction", takeRole) }))
	wantKeys(t, tr, map[string]bool{"own transaction": true, "caller's transaction": true})
}
