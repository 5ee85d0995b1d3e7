package cap_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// A callback that cannot do its work asks to be called again.
func ExamplePostponeCallback() {
	ctx := context.Background()
	var calls atomic.Int32
	marked := make(chan int32, 1)
	bus, err := cap.New(cap.Options{
		Storage:          memstore.New(memstore.Config{}),
		Transport:        memqueue.New(memqueue.Config{}),
		Registry:         &subscribe.Registry{},
		DefaultGroupName: "shop",
		Logger:           slog.New(slog.DiscardHandler),
		PollInterval:     50 * time.Millisecond,
		Subscriptions: []subscribe.Subscription{subscribe.To("order.placed", func(context.Context, int) error {
			return subscribe.Reject(errors.New("out of stock"))
		})},
		FailedThresholdCallback: func(ctx context.Context, _ cap.FailedInfo) {
			if calls.Add(1) == 1 { // the database of orders is unavailable
				cap.PostponeCallback(ctx)
				return
			}
			marked <- calls.Load()
		},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	if err := bus.Publish(ctx, cap.NoTx, "order.placed", 7); err != nil {
		panic(err)
	}
	fmt.Println("marked as failed in call", <-marked)
	// Output: marked as failed in call 2
}
