package cap_test

import (
	"context"
	"fmt"
	"sync"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// Every instance that runs this code drops the product from its own cache.
func Example_broadcast() {
	ctx, dropped := context.Background(), make(chan string, 2)
	var cache sync.Map
	drop := func(_ context.Context, id string) error {
		cache.Delete(id)
		dropped <- id
		return nil
	}
	missed := func(context.Context) { cache.Clear() }
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{subscribe.To("product.changed", drop, subscribe.Broadcast(missed))},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	cache.Store("lamp", 400)
	if err := bus.Publish(ctx, cap.NoTx, "product.changed", "lamp"); err != nil {
		panic(err)
	}
	_, cached := cache.Load(<-dropped)
	fmt.Println("cached:", cached)
	// Output: cached: false
}
