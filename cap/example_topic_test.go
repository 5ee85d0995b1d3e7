package cap_test

import (
	"context"
	"fmt"
	"log"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// Declare the topic in a package that both services import. The compiler then checks both sides.
func ExampleTopic() {
	type Order struct{ ID string }
	placed := cap.Topic[Order]{Name: "order.placed", Key: func(o Order) string { return o.ID }}

	ctx, handled := context.Background(), make(chan string)
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{placed.To(func(_ context.Context, o Order) error {
			handled <- o.ID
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

	if err := placed.PublishOn(ctx, bus, cap.NoTx, Order{ID: "order-17"}); err != nil {
		log.Print(err)
		return
	}
	fmt.Println(<-handled)
	// Output: order-17
}
