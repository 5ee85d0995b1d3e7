package cap_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// The message of a transaction that is rolled back is never sent. The overview shows the same with gorm.
func ExampleBus_Publish() {
	type ProductDeleted struct{ ID int }
	ctx := context.Background()
	handled := make(chan ProductDeleted)
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{subscribe.To("product.deleted", func(_ context.Context, p ProductDeleted) error {
			handled <- p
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

	err = bus.JoinTx(ctx, func(ctx context.Context, tx cap.Tx) error {
		if err := bus.Publish(ctx, tx, "product.deleted", ProductDeleted{ID: 1}); err != nil {
			return err
		}
		return errors.New("product 1 is in use")
	})
	fmt.Println("rolled back:", err)

	err = bus.JoinTx(ctx, func(ctx context.Context, tx cap.Tx) error {
		return bus.Publish(ctx, tx, "product.deleted", ProductDeleted{ID: 2})
	})
	fmt.Println("committed:", err)
	fmt.Println("handled:", <-handled)
	// Output:
	// rolled back: product 1 is in use
	// committed: <nil>
	// handled: {2}
}

// Messages with one key are handled in the order of their commits, through
// retries.
func ExampleWithKey() {
	ctx := context.Background()
	handled := make(chan string)
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop", Logger: slog.New(slog.DiscardHandler),
		Subscriptions: []subscribe.Subscription{subscribe.To("account.changed", func(ctx context.Context, change string) error {
			info, _ := cap.InfoFromContext(ctx)
			if change == "opened" && info.Attempt < 3 {
				return errors.New("the ledger is locked")
			}
			handled <- change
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

	for _, change := range []string{"opened", "filled", "closed"} {
		if err := bus.Publish(ctx, cap.NoTx, "account.changed", change, cap.WithKey("account-7")); err != nil {
			panic(err)
		}
	}
	for range 3 {
		fmt.Println(<-handled)
	}
	// Output:
	// opened
	// filled
	// closed
}

func ExampleWithDelay() {
	ctx := context.Background()
	handled := make(chan string)
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{subscribe.To("reminder", func(_ context.Context, s string) error {
			handled <- s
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

	begun := time.Now()
	if err := bus.Publish(ctx, cap.NoTx, "reminder", "your cart", cap.WithDelay(50*time.Millisecond)); err != nil {
		fmt.Println(err)
	}
	fmt.Println(<-handled, time.Since(begun) >= 50*time.Millisecond)
	// Output: your cart true
}

// A second message with the same id is refused. The transaction stays usable.
func ExampleWithID() {
	ctx := context.Background()
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	id := cap.NewID()
	for range 2 {
		err := bus.Publish(ctx, cap.NoTx, "order.placed", 7, cap.WithID(id))
		fmt.Println("known already:", errors.Is(err, cap.ErrDuplicate))
	}
	// Output:
	// known already: false
	// known already: true
}

// This body is sent as it is, although the bus encodes its other messages as JSON.
func ExampleWithCodec() {
	ctx := context.Background()
	handled := make(chan []byte)
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{subscribe.To("image.added", func(_ context.Context, image []byte) error {
			handled <- image
			return nil
		}, subscribe.Codec(transport.Bytes))},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	if err := bus.Publish(ctx, cap.NoTx, "image.added", []byte("GIF89a\x00\xff"), cap.WithCodec(transport.Bytes)); err != nil {
		panic(err)
	}
	fmt.Printf("%q\n", <-handled)
	// Output: "GIF89a\x00\xff"
}

// For lets the compiler check the type of the transaction. With database/sql, use For[*sql.Tx].
func ExampleFor() {
	ctx := context.Background()
	handled := make(chan string)
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{subscribe.To("t", func(_ context.Context, s string) error {
			handled <- s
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

	publisher := cap.For[*memstore.Tx](bus)
	err = bus.JoinTx(ctx, func(ctx context.Context, tx cap.Tx) error {
		return publisher.Publish(ctx, tx.(*memstore.Tx), "t", "checked")
	})
	fmt.Println(<-handled, err)
	// Output: checked <nil>
}
