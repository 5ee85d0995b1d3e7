package cap_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// The handler fails its attempt, and chooses the wait before the next one.
func ExampleSubscribe_retryAfter() {
	ctx := context.Background()
	handled := make(chan string)
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop", Logger: slog.New(slog.DiscardHandler),
		Subscriptions: []subscribe.Subscription{subscribe.To("order.paid", func(ctx context.Context, _ int) error {
			info, _ := cap.InfoFromContext(ctx)
			handled <- fmt.Sprint("attempt ", info.Attempt)
			if info.Attempt == 1 {
				return subscribe.RetryAfter(10*time.Millisecond, errors.New("429 too many requests"))
			}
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

	if err := bus.Publish(ctx, cap.NoTx, "order.paid", 7); err != nil {
		panic(err)
	}
	fmt.Println(<-handled)
	fmt.Println(<-handled)
	// Output:
	// attempt 1
	// attempt 2
}

// The message is postponed, which does not count as an attempt.
func ExampleSubscribe_snooze() {
	ctx := context.Background()
	handled := make(chan string)
	open := false
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{subscribe.To("order.paid", func(ctx context.Context, _ int) error {
			info, _ := cap.InfoFromContext(ctx)
			handled <- fmt.Sprintf("open: %t, attempt %d", open, info.Attempt)
			if !open {
				open = true
				return subscribe.Snooze(10 * time.Millisecond)
			}
			return nil
		}, subscribe.FailedRetryCount(1))},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	if err := bus.Publish(ctx, cap.NoTx, "order.paid", 7); err != nil {
		panic(err)
	}
	fmt.Println(<-handled)
	fmt.Println(<-handled)
	// Output:
	// open: false, attempt 1
	// open: true, attempt 1
}

// The handler's context ends at the timeout, and the message is retried.
func ExampleSubscribe_timeout() {
	ctx := context.Background()
	handled := make(chan string)
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop", Logger: slog.New(slog.DiscardHandler),
		Subscriptions: []subscribe.Subscription{subscribe.To("order.paid", func(ctx context.Context, _ int) error {
			info, _ := cap.InfoFromContext(ctx)
			if info.Attempt == 1 {
				<-ctx.Done() // a call that hangs
				handled <- context.Cause(ctx).Error()
				return ctx.Err()
			}
			handled <- fmt.Sprintf("attempt %d", info.Attempt)
			return nil
		}, subscribe.Timeout(20*time.Millisecond))},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	if err := bus.Publish(ctx, cap.NoTx, "order.paid", 7); err != nil {
		panic(err)
	}
	fmt.Println(<-handled)
	fmt.Println(<-handled)
	// Output:
	// handler took longer than 20ms: context deadline exceeded
	// attempt 2
}

// This middleware rejects the messages of unknown products in all handlers. For one subscription, pass it to subscribe.With.
func ExampleOptions_middleware() {
	errNoSuchProduct := errors.New("no such product")
	ctx := context.Background()
	failed := make(chan cap.FailedInfo)
	giveUp := subscribe.OnError(func(_ context.Context, err error) error {
		if errors.Is(err, errNoSuchProduct) {
			return subscribe.Reject(err)
		}
		return err
	})
	bus, err := cap.New(cap.Options{
		Storage:                 memstore.New(memstore.Config{}),
		Transport:               memqueue.New(memqueue.Config{}),
		Registry:                &subscribe.Registry{},
		Logger:                  slog.New(slog.DiscardHandler),
		Middleware:              []subscribe.Middleware{giveUp},
		FailedThresholdCallback: func(_ context.Context, info cap.FailedInfo) { failed <- info },
		Subscriptions: []subscribe.Subscription{subscribe.To("product.priced", func(_ context.Context, id int) error {
			return fmt.Errorf("product %d: %w", id, errNoSuchProduct)
		}, subscribe.Group("coupon"))},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	if err := bus.Publish(ctx, cap.NoTx, "product.priced", 7); err != nil {
		panic(err)
	}
	info := <-failed
	fmt.Printf("%s, after %d attempt\n", info.LastError, info.Attempts)
	// Output: product 7: no such product, after 1 attempt
}
