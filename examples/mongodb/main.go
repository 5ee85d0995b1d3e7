// Command mongodb places an order and charges for it exactly once, on MongoDB. MONGODB_URL names a
// replica set, which may have one member, and a database.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

type Order struct {
	ID     string `bson:"_id"`
	Amount int
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	err := run(ctx, cmp.Or(os.Getenv("MONGODB_URL"), "mongodb://127.0.0.1:27017/shop?directConnection=true"))
	cancel()
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, url string) (err error) {
	store, err := mongodb.Open(url, mongodb.Config{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }() //nolint:contextcheck // Close takes none

	charged := make(chan Order, 1)
	bus, err := cap.New(cap.Options{
		Storage: store, Transport: memqueue.New(memqueue.Config{}),
		Subscriptions: []subscribe.Subscription{
			subscribe.To("order.placed", mongodb.Handle(charge), subscribe.Group("billing")),
			subscribe.To("order.charged", func(_ context.Context, o Order) error {
				select {
				case charged <- o:
				default:
				}
				return nil
			}, subscribe.Group("shop")),
		},
	})
	if err != nil {
		return err
	}
	if err := bus.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bus.Stop(context.WithoutCancel(ctx))) }()

	if err := place(ctx, bus, store.Database(), Order{ID: cap.NewID(), Amount: 42}); err != nil {
		return err
	}
	select {
	case o := <-charged:
		fmt.Println("charged", o.Amount, "for order", o.ID)
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// place commits the order and its message together. The callback's context is the transaction.
func place(ctx context.Context, bus *cap.Bus, db *mongo.Database, o Order) error {
	session, err := db.Client().StartSession()
	if err != nil {
		return err
	}
	defer session.EndSession(ctx)
	_, err = session.WithTransaction(ctx, func(ctx context.Context) (any, error) {
		if _, err := db.Collection("orders").InsertOne(ctx, o); err != nil {
			return nil, err
		}
		return nil, bus.Publish(ctx, ctx, "order.placed", o)
	})
	return err
}

// charge commits what it writes with ctx, and what it publishes, with the message's success.
func charge(ctx context.Context, db *mongo.Database, o Order) error {
	if _, err := db.Collection("charges").InsertOne(ctx, bson.M{"order": o.ID, "amount": o.Amount}); err != nil {
		return err
	}
	return cap.Publish(ctx, nil, "order.charged", o)
}
