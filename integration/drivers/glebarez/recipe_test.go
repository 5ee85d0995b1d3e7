package glebarez_test

import (
	"context"
	"testing"

	"github.com/glebarez/sqlite"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

type charge struct{ OrderID string }

// This is the first test of docs/testing.md, with that page's store for this driver.
func TestAnOrderIsChargedOnce(t *testing.T) {
	t.Parallel()
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		check := func(err error) {
			if err != nil {
				t.Fatal(err)
			}
		}
		db, err := gorm.Open(sqlite.Open(t.TempDir() + "/test.db?_txlock=immediate&_pragma=busy_timeout(10000)&_pragma=journal_mode(WAL)"))
		check(err)
		pool, err := db.DB()
		check(err)
		store := gormstore.New(db, gormstore.Config{Closer: pool})
		t.Cleanup(func() { check(store.Close()) })
		check(store.DB().AutoMigrate(&charge{}))
		charges := store.ContextDB()
		save := func(ctx context.Context, id string) error { return charges.WithContext(ctx).Create(&charge{id}).Error }
		bus := captest.NewWith(t, func(o *cap.Options) { o.Storage = store }, subscribe.To("order.placed", save))

		check(bus.Publish(t.Context(), cap.NoTx, "order.placed", "7", cap.WithKey("7")))
		captest.RequireHandled(t, bus)
		if n := store.DB().Find(&[]charge{}).RowsAffected; n != 1 {
			t.Errorf("%d charges, want 1", n)
		}
	})
}
