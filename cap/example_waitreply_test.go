package cap_test

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// The caller chooses the id of its request, and waits after the commit.
func ExampleWaitReply() {
	ctx := context.Background()
	quote := func(_ context.Context, product string) (int, error) { return 100 * len(product), nil }
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{subscribe.Reply("price.wanted", quote), subscribe.Replies("price.quoted")},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	id := cap.NewID()
	if err := bus.Publish(ctx, cap.NoTx, "price.wanted", "lamp", cap.WithID(id), cap.WithReplyTo("price.quoted")); err != nil {
		panic(err)
	}
	fmt.Println(cap.WaitReply[int](ctx, bus, "price.quoted", id))
	// Output: 400 <nil>
}
