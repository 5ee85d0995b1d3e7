package cap_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// Subscribe and Publish use the default bus, which New sets.
func ExampleSubscribe() {
	type ProductDeleted struct{ ID int }
	ctx := context.Background()
	handled := make(chan string, 2)
	for _, group := range []string{"coupon", "files"} { // each group gets its copy
		cap.Subscribe("product.deleted", func(_ context.Context, p ProductDeleted) error {
			handled <- fmt.Sprint("product ", p.ID)
			return nil
		}, subscribe.Group(group))
	}

	bus, err := cap.New(cap.Options{
		Storage:   memstore.New(memstore.Config{}),
		Transport: memqueue.New(memqueue.Config{}),
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	if err := cap.Publish(ctx, cap.NoTx, "product.deleted", ProductDeleted{ID: 7}); err != nil {
		panic(err)
	}
	fmt.Println(<-handled)
	fmt.Println(<-handled)
	// Output:
	// product 7
	// product 7
}

// In a handler, a nil tx means the inbox transaction, so the message of a failed attempt is never sent.
func ExamplePublish_inHandler() {
	ctx := context.Background()
	handled := make(chan string)
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop", Logger: slog.New(slog.DiscardHandler),
		Subscriptions: []subscribe.Subscription{
			subscribe.To("order.placed", func(ctx context.Context, order int) error {
				info, _ := cap.InfoFromContext(ctx)
				if err := cap.Publish(ctx, nil, "invoice.due", fmt.Sprintf("order %d, of attempt %d", order, info.Attempt)); err != nil {
					return err
				}
				if info.Attempt == 1 {
					return errors.New("the database is full")
				}
				return nil
			}),
			subscribe.To("invoice.due", func(_ context.Context, s string) error {
				handled <- s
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

	if err := bus.Publish(ctx, cap.NoTx, "order.placed", 7); err != nil {
		panic(err)
	}
	fmt.Println(<-handled)
	// Output: order 7, of attempt 2
}

// The callback reports a message that has failed permanently.
func ExampleOptions_failedThresholdCallback() {
	ctx := context.Background()
	failed := make(chan cap.FailedInfo)
	bus, err := cap.New(cap.Options{
		Storage:                 memstore.New(memstore.Config{}),
		Transport:               memqueue.New(memqueue.Config{}),
		Registry:                &subscribe.Registry{},
		Logger:                  slog.New(slog.DiscardHandler),
		FailedRetryCount:        2,
		FailedThresholdCallback: func(_ context.Context, info cap.FailedInfo) { failed <- info },
		Subscriptions: []subscribe.Subscription{subscribe.To("order.placed", func(context.Context, int) error {
			return errors.New("the warehouse has burnt down")
		}, subscribe.Group("warehouse"))},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	if err := bus.Publish(ctx, cap.NoTx, "order.placed", 7); err != nil {
		panic(err)
	}
	info := <-failed
	fmt.Printf("%s of %s by %s: %s, after %d attempts\n", info.Kind, info.Message.Topic, info.Group, info.LastError, info.Attempts)
	// Output: subscribe of order.placed by warehouse: the warehouse has burnt down, after 2 attempts
}
