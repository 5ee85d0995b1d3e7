package sqlite_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

type Order struct{ ID string }

func placeOrder(ctx context.Context, db *gorm.DB, order Order) error {
	return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		if err := tx.Create(&order).Error; err != nil {
			return err
		}
		return cap.Publish(ctx, tx, "order.placed", order)
	})
}

type Charge struct{ OrderID string }

type Billing struct{ db *gorm.DB } // db is from ContextDB

func (b Billing) Charge(ctx context.Context, order Order) error {
	// An error rolls the charge back and causes a retry.
	return b.db.WithContext(ctx).Create(&Charge{OrderID: order.ID}).Error
}

func startBus(ctx context.Context, store *gormstore.Store) (*cap.Bus, error) {
	billing := Billing{db: store.ContextDB()}
	cap.Subscribe("order.placed", billing.Charge)

	queue := memqueue.New(memqueue.Config{}) // or a broker, such as rabbitmq.New
	bus, err := cap.New(cap.Options{Storage: store, Transport: queue, DefaultGroupName: "shop"})
	if err != nil {
		return nil, err
	}
	return bus, bus.Start(ctx) // creates gocap's tables
}

// The program from the overview of package cap: an order commits together with its message, and is charged once.
func Example_shop() {
	check := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	ctx := context.Background()
	store, err := sqlite.Open(":memory:", sqlite.Config{})
	check(err)
	defer func() { check(store.Close()) }()
	db := store.DB()
	check(db.AutoMigrate(&Order{}, &Charge{}))

	bus, err := startBus(ctx, store)
	check(err)
	defer func() { check(bus.Stop(ctx)) }()
	check(placeOrder(ctx, db, Order{ID: "7"}))

	var charges []Charge
	for len(charges) == 0 { // the handler runs in the background
		time.Sleep(10 * time.Millisecond)
		check(db.Find(&charges).Error)
	}
	fmt.Printf("%+v\n", charges)
	// Output: [{OrderID:7}]
}

//nolint:paralleltest,thelper // it sets the default bus, and Disturb's function is the test itself
func TestAnOrderIsChargedOnce(t *testing.T) {
	captest.Disturb(t, func(t *testing.T) {
		store, err := sqlite.Open(":memory:", sqlite.Config{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = store.Close() })
		db := store.ContextDB()
		if err := db.AutoMigrate(&Order{}, &Charge{}); err != nil {
			t.Fatal(err)
		}
		bus := captest.NewWith(t, func(o *cap.Options) { o.Storage = store },
			subscribe.To("order.placed", Billing{db: db}.Charge))
		cap.SetDefault(bus) // for the cap.Publish in placeOrder

		if err := placeOrder(t.Context(), db, Order{ID: "7"}); err != nil {
			t.Fatal(err)
		}
		captest.RequireHandled(t, bus)
		if n := db.Find(&[]Charge{}).RowsAffected; n != 1 {
			t.Errorf("got %d charges, want 1", n)
		}
	})
}
