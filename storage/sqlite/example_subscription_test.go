package sqlite_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

type Price struct {
	ProductID string `gorm:"primaryKey"`
	Cents     int
}

func savePrices(db *gorm.DB) subscribe.Subscription { // db is from ContextDB
	save := func(ctx context.Context, price Price) error {
		if price.Cents < 0 {
			return subscribe.Reject(errors.New("the price is negative")) // a retry would not help
		}
		return db.WithContext(ctx).Save(&price).Error
	}
	return subscribe.To("price.changed", save)
}

// The subscription from the overview of package subscribe. A product's prices are saved in the order of their commits.
func Example_subscription() {
	check := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	ctx := context.Background()
	store, err := sqlite.Open(":memory:", sqlite.Config{})
	check(err)
	defer func() { check(store.Close()) }()
	db := store.ContextDB()
	check(db.AutoMigrate(&Price{}))

	bus, err := cap.New(cap.Options{
		Storage: store, Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "catalog",
		Subscriptions: []subscribe.Subscription{savePrices(db)},
	})
	check(err)
	check(bus.Start(ctx))
	defer func() { check(bus.Stop(ctx)) }()

	for _, cents := range []int{990, 890} {
		check(bus.Publish(ctx, cap.NoTx, "price.changed", Price{ProductID: "lamp", Cents: cents}, cap.WithKey("lamp")))
	}
	var saved Price
	for saved.Cents != 890 { // the handler runs in the background
		time.Sleep(10 * time.Millisecond)
		check(db.Find(&saved).Error)
	}
	fmt.Printf("%+v\n", saved)
	// Output: {ProductID:lamp Cents:890}
}
