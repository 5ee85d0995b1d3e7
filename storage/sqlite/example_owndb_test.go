package sqlite_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	driver "github.com/libtnb/sqlite"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

type Sale struct{ ID string }

func recordSale(ctx context.Context, db *gorm.DB, sale Sale) error {
	return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		if err := tx.Create(&sale).Error; err != nil {
			return err
		}
		return cap.Publish(ctx, tx, "sale.recorded", sale)
	})
}

type Invoice struct{ SaleID string }

func writeInvoices(store *gormstore.Store) subscribe.Subscription {
	db := store.ContextDB()
	write := func(ctx context.Context, sale Sale) error {
		return db.WithContext(ctx).Create(&Invoice{SaleID: sale.ID}).Error
	}
	return subscribe.To("sale.recorded", write, subscribe.Group("billing"))
}

type Parcel struct{ SaleID string }

func packParcels() subscribe.Subscription {
	pack := gormstore.Handle(func(_ context.Context, tx *gorm.DB, sale Sale) error {
		return tx.Create(&Parcel{SaleID: sale.ID}).Error
	})
	return subscribe.To("sale.recorded", pack, subscribe.Group("shipping"))
}

func newBus(db *gorm.DB) (*cap.Bus, *gormstore.Store, error) {
	store := gormstore.New(db, gormstore.Config{}) // cap.New reports any problem with db
	bus, err := cap.New(cap.Options{
		Storage:          store,
		Transport:        memqueue.New(memqueue.Config{}), // or a broker, such as rabbitmq.New
		DefaultGroupName: "shop",
		Subscriptions:    []subscribe.Subscription{writeInvoices(store), packParcels()},
	})
	return bus, store, err
}

// The program from the overview of package gormstore, on a *gorm.DB that the application has opened itself.
func Example_ownDB() {
	check := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "shop")
	check(err)
	defer func() { check(os.RemoveAll(dir)) }()
	const settings = "?_txlock=immediate&_pragma=busy_timeout(10000)&_pragma=journal_mode(WAL)"
	db, err := gorm.Open(driver.Open("file:" + filepath.Join(dir, "shop.db") + settings))
	check(err)
	pool, err := db.DB()
	check(err)
	defer func() { check(pool.Close()) }()
	check(db.AutoMigrate(&Sale{}, &Invoice{}, &Parcel{}))

	bus, store, err := newBus(db)
	check(err)
	defer func() { check(store.Close()) }()
	check(bus.Start(ctx))
	defer func() { check(bus.Stop(ctx)) }()
	check(recordSale(ctx, db, Sale{ID: "7"}))

	var invoices []Invoice
	var parcels []Parcel
	for len(invoices) == 0 || len(parcels) == 0 { // the handlers run in the background
		time.Sleep(10 * time.Millisecond)
		check(db.Find(&invoices).Error)
		check(db.Find(&parcels).Error)
	}
	fmt.Printf("invoices: %+v\nparcels: %+v\n", invoices, parcels)
	// Output:
	// invoices: [{SaleID:7}]
	// parcels: [{SaleID:7}]
}
