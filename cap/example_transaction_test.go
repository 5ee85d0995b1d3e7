package cap_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// A use case commits by itself, or as a part of its caller's transaction.
func ExampleBus_JoinTx() {
	ctx := context.Background()
	handled := make(chan string, 2)
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{subscribe.To("order.placed", func(_ context.Context, item string) error {
			handled <- item
			return nil
		})},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	place := func(ctx context.Context, item string) error {
		return bus.JoinTx(ctx, func(ctx context.Context, tx cap.Tx) error {
			return bus.Publish(ctx, tx, "order.placed", item)
		})
	}
	fmt.Println(bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error {
		if err := place(ctx, "sofa"); err != nil {
			return err
		}
		return errors.New("no credit") // also undoes the sofa's message
	}))
	if err := place(ctx, "lamp"); err != nil {
		panic(err)
	}
	fmt.Println(<-handled)
	// Output:
	// no credit
	// lamp
}

// A service that has lost its database handles a message again, and publishes the same id.
func ExampleWithDerivedID() {
	ctx := context.Background()
	orderID := cap.NewID()
	runOnEmptyDatabase := func() string {
		paid := make(chan string, 1)
		bus, err := cap.New(cap.Options{
			Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
			Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
			Subscriptions: []subscribe.Subscription{
				subscribe.To("order.placed", func(ctx context.Context, item string) error {
					return cap.Publish(ctx, nil, "order.paid", item, cap.WithDerivedID("payment"))
				}),
				subscribe.To("order.paid", func(_ context.Context, m *cap.Message) error {
					paid <- m.ID
					return nil
				}),
			},
		})
		if err != nil {
			panic(err)
		}
		if err := bus.Start(ctx); err != nil {
			panic(err)
		}
		defer func() { _ = bus.Stop(ctx) }()

		if err := bus.Publish(ctx, cap.NoTx, "order.placed", "lamp", cap.WithID(orderID)); err != nil {
			panic(err)
		}
		return <-paid
	}
	first := runOnEmptyDatabase()
	fmt.Println("the same id:", runOnEmptyDatabase() == first)
	// Output: the same id: true
}
