package capshard_test

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// A message is handled on the shard of its customer, wherever it was published.
func Example() {
	ctx := context.Background()
	directory := map[string]string{"ada": "eu", "bob": "us"}
	handled := make(chan string, 1)
	shards, err := capshard.New(capshard.Config{
		Options: cap.Options{
			Storage:          memstore.New(memstore.Config{}),
			Transport:        memqueue.New(memqueue.Config{}),
			Registry:         &subscribe.Registry{},
			DefaultGroupName: "shop",
			Logger:           slog.New(slog.DiscardHandler),
			Subscriptions: []subscribe.Subscription{subscribe.To("order.placed", func(ctx context.Context, item string) error {
				handled <- item + " in " + capshard.NameFromContext(ctx)
				return nil
			})},
		},
		Shards: map[string]storage.Storage{"eu": memstore.New(memstore.Config{}), "us": memstore.New(memstore.Config{})},
		ShardOf: func(_ context.Context, m *cap.Message) (string, error) {
			return directory[m.Headers["customer"]], nil
		},
	})
	if err != nil {
		panic(err)
	}
	if err := shards.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = shards.Stop(ctx) }()

	bus, err := shards.Bus("eu")
	if err != nil {
		panic(err)
	}
	if err := bus.Publish(ctx, cap.NoTx, "order.placed", "lamp", cap.WithHeader("customer", "bob")); err != nil {
		panic(err)
	}
	fmt.Println(<-handled)
	// Output: lamp in us
}
