package cap_test

import (
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// The first code was due an hour ago, so its five minutes are over.
func ExampleWithLifetime() {
	ctx, outcome := context.Background(), make(chan string, 2)
	opts := cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{subscribe.To("login.code", func(_ context.Context, code string) error {
			outcome <- "handled " + code
			return nil
		})},
	}
	opts.HandleTrace = &subscribe.Trace{Expired: func(context.Context, string, string, string) { outcome <- "expired" }}
	bus, err := cap.New(opts)
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	for _, due := range []time.Time{time.Now().Add(-time.Hour), time.Now()} {
		if err := bus.Publish(ctx, cap.NoTx, "login.code", "4711", cap.WithDueAt(due), cap.WithLifetime(5*time.Minute)); err != nil {
			panic(err)
		}
		fmt.Println(<-outcome)
	}
	// Output:
	// expired
	// handled 4711
}
