package cap_test

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// On a compacted Kafka topic, this message deletes its key.
func ExampleWithTombstone() {
	ctx := context.Background()
	deleted := make(chan bool, 1)
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{subscribe.To("customers", func(_ context.Context, m *cap.Message) error {
			deleted <- cap.IsTombstone(m)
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

	if err := bus.Publish(ctx, cap.NoTx, "customers", nil, cap.WithTombstone(), cap.WithBinaryKey([]byte{0, 17})); err != nil {
		panic(err)
	}
	fmt.Println("deleted:", <-deleted)
	// Output: deleted: true
}
