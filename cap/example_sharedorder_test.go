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

// An account is closed only after it was opened, although opening needs a retry.
func ExampleSubscribe_orderedWith() {
	ctx := context.Background()
	handled := make(chan string, 2)
	open := func(ctx context.Context, account string) error {
		if info, _ := cap.InfoFromContext(ctx); info.Attempt == 1 {
			return errors.New("try again")
		}
		handled <- "opened " + account
		return nil
	}
	closeAccount := func(_ context.Context, account string) error {
		handled <- "closed " + account
		return nil
	}
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop", Logger: slog.New(slog.DiscardHandler),
		Subscriptions: []subscribe.Subscription{
			subscribe.To("account.opened", open, subscribe.OrderedWith("accounts")),
			subscribe.To("account.closed", closeAccount, subscribe.OrderedWith("accounts")),
		},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	for _, topic := range []string{"account.opened", "account.closed"} {
		if err := bus.Publish(ctx, cap.NoTx, topic, "17", cap.WithKey("account-17")); err != nil {
			panic(err)
		}
	}
	fmt.Println(<-handled)
	fmt.Println(<-handled)
	// Output:
	// opened 17
	// closed 17
}

// Messages without keys are handled in the order in which the broker got them.
func ExampleSubscribe_sequential() {
	ctx := context.Background()
	handled := make(chan string, 2)
	open := func(ctx context.Context, account string) error {
		if info, _ := cap.InfoFromContext(ctx); info.Attempt == 1 {
			return errors.New("try again")
		}
		handled <- "opened " + account
		return nil
	}
	closeAccount := func(_ context.Context, account string) error {
		handled <- "closed " + account
		return nil
	}
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop", Logger: slog.New(slog.DiscardHandler),
		Subscriptions: []subscribe.Subscription{
			subscribe.To("account.opened", open, subscribe.Sequential("accounts")),
			subscribe.To("account.closed", closeAccount, subscribe.Sequential("accounts")),
		},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	for _, topic := range []string{"account.opened", "account.closed"} {
		if err := bus.Publish(ctx, cap.NoTx, topic, "17"); err != nil {
			panic(err)
		}
		// Without a key, the next message could overtake this one on its way to the broker.
		if err := bus.Flush(ctx); err != nil {
			panic(err)
		}
	}
	fmt.Println(<-handled)
	fmt.Println(<-handled)
	// Output:
	// opened 17
	// closed 17
}
