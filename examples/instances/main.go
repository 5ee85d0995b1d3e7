// Command instances runs three instances of a shop in one process. Each can wait for the reply to a
// request, and each clears its own cache when a product changes.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

type price struct{ Cents int }

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) (err error) {
	store, broker := memstore.New(memstore.Config{}), memqueue.New(memqueue.Config{})
	var buses [3]*cap.Bus
	var evicted [3]chan string
	for i := range buses {
		evicted[i] = make(chan string, 1)
		buses[i], err = cap.New(cap.Options{
			Storage: store, Transport: broker, Registry: &subscribe.Registry{}, DefaultGroupName: "shop", Subscriptions: subscriptions(evicted[i]),
		})
		if err != nil {
			return err
		}
		if err := buses[i].Start(ctx); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, buses[i].Stop(ctx)) }()
	}

	id := cap.NewID()
	if err := buses[0].JoinTx(ctx, func(ctx context.Context, tx cap.Tx) error {
		return buses[0].Publish(ctx, tx, "price.wanted", "lamp", cap.WithID(id), cap.WithReplyTo("price.quoted"))
	}); err != nil {
		return err
	}
	for i, bus := range buses { // after the commit, and on any instance
		p, err := cap.WaitReply[price](ctx, bus, "price.quoted", id)
		if err != nil {
			return err
		}
		fmt.Printf("instance %d has the reply: %d cents\n", i, p.Cents)
	}

	if err := buses[0].Publish(ctx, cap.NoTx, "product.changed", "lamp"); err != nil {
		return err
	}
	for i := range buses {
		fmt.Printf("instance %d has evicted: %s\n", i, <-evicted[i])
	}
	return nil
}

// subscriptions returns those of one instance, which has its own cache.
func subscriptions(evicted chan<- string) []subscribe.Subscription {
	var cache sync.Map
	quote := func(_ context.Context, product string) (price, error) {
		p, _ := cache.LoadOrStore(product, price{Cents: 1200})
		return p.(price), nil
	}
	evict := func(_ context.Context, product string) error {
		cache.Delete(product)
		evicted <- product
		return nil
	}
	return []subscribe.Subscription{
		subscribe.Reply("price.wanted", quote),
		subscribe.Replies("price.quoted"),
		subscribe.To("product.changed", evict, subscribe.Broadcast(func(context.Context) { cache.Clear() })),
	}
}
