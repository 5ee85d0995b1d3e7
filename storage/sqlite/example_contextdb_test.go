package sqlite_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// The handler passes only its context to ContextDB. The row of its failed attempt is rolled back, and
// that of the second attempt commits together with the message's success.
func Example_contextDB() {
	check := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	type Charge struct {
		OrderID string
		Attempt int
	}
	store, err := sqlite.Open(":memory:", sqlite.Config{})
	check(err)
	defer func() { check(store.Close()) }()
	db := store.ContextDB() // instead of store.DB()
	check(db.AutoMigrate(&Charge{}))

	committed := make(chan struct{})
	charge := func(ctx context.Context, orderID string) error {
		info, _ := cap.InfoFromContext(ctx)
		if err := db.WithContext(ctx).Create(&Charge{OrderID: orderID, Attempt: info.Attempt}).Error; err != nil {
			return err
		}
		if info.Attempt == 1 {
			return errors.New("the payment gateway is down")
		}
		return cap.AfterCommit(ctx, func(context.Context) { close(committed) })
	}
	bus, err := cap.New(cap.Options{
		Storage: store, Transport: memqueue.New(memqueue.Config{}), Logger: slog.New(slog.DiscardHandler),
		Registry:      &subscribe.Registry{},
		Subscriptions: []subscribe.Subscription{subscribe.To("order.placed", charge, subscribe.Group("billing"))},
	})
	check(err)
	ctx := context.Background()
	check(bus.Start(ctx))
	check(bus.Publish(ctx, cap.NoTx, "order.placed", "7"))
	<-committed
	check(bus.Stop(ctx))

	var charges []Charge
	check(db.Find(&charges).Error)
	fmt.Printf("%+v\n", charges)
	// Output: [{OrderID:7 Attempt:2}]
}
