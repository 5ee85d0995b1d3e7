package cap_test

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

// On a compacted Kafka topic, this message deletes its key.
func ExampleWithTombstone() {
	ctx := context.Background()
	deleted := make(chan bool, 1)
	bus := exampleBus(subscribe.To("customers", func(_ context.Context, m *cap.Message) error {
		deleted <- cap.IsTombstone(m)
		return nil
	}, subscribe.Ordered()))
	defer func() { _ = bus.Stop(ctx) }()

	if err := bus.Publish(ctx, cap.NoTx, "customers", nil, cap.WithTombstone(), cap.WithBinaryKey([]byte{0, 17})); err != nil {
		panic(err)
	}
	fmt.Println("deleted:", <-deleted)
	// Output: deleted: true
}
