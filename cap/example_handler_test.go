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

// In a pattern, * stands for one word, and # for none or more.
func ExampleSubscribe_wildcards() {
	ctx := context.Background()
	handled := make(chan string)
	note := func(ctx context.Context, _ *cap.Message) error {
		info, _ := cap.InfoFromContext(ctx)
		handled <- info.Message.Topic + " by " + info.Subscriber
		return nil
	}
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{subscribe.To("order.*.paid", note), subscribe.To("stock.#", note)},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	for _, topic := range []string{"order.eu-west_1.paid", "stock", "stock.low.eu"} {
		if err := bus.Publish(ctx, cap.NoTx, topic, ""); err != nil {
			panic(err)
		}
		fmt.Println(<-handled)
	}
	// Output:
	// order.eu-west_1.paid by order.*.paid
	// stock by stock.#
	// stock.low.eu by stock.#
}

// Two handlers of one topic in a group need names. Each handles the message, and only the one that fails runs again.
func ExampleSubscribe_name() {
	ctx := context.Background()
	handled := make(chan string)
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop", Logger: slog.New(slog.DiscardHandler),
		Subscriptions: []subscribe.Subscription{
			subscribe.To("order.paid", func(ctx context.Context, order int) error {
				info, _ := cap.InfoFromContext(ctx)
				if info.Attempt < 3 {
					return errors.New("the printer is off")
				}
				handled <- fmt.Sprintf("invoice of order %d, attempt %d", order, info.Attempt)
				return nil
			}, subscribe.Name("invoice")),
			subscribe.To("order.paid", func(ctx context.Context, order int) error {
				info, _ := cap.InfoFromContext(ctx)
				handled <- fmt.Sprintf("points for order %d, attempt %d", order, info.Attempt)
				return nil
			}, subscribe.Name("points")),
		},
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
	// Unordered output:
	// points for order 7, attempt 1
	// invoice of order 7, attempt 3
}

// A batch handler takes a slice. With gormstore.Handle, one transaction serves all of it.
func ExampleSubscribeBatch() {
	type ProductDeleted struct{ ID int }
	ctx := context.Background()
	handled := make(chan int, 1)
	// cap.SubscribeBatch takes the same arguments, and adds the subscription to the default bus.
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{subscribe.ToBatch("product.deleted", func(_ context.Context, products []ProductDeleted) error {
			handled <- len(products)
			return nil
		}, subscribe.Batch(3, time.Minute))},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	for id := range 3 {
		if err := bus.Publish(ctx, cap.NoTx, "product.deleted", ProductDeleted{ID: id}); err != nil {
			panic(err)
		}
	}
	fmt.Println(<-handled, "products")
	// Output: 3 products
}

// Middleware runs in the given order, and sees the message, the attempt and the error.
func ExampleSubscribe_middleware() {
	ctx := context.Background()
	done := make(chan struct{})
	step := func(name string) subscribe.Middleware {
		return func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
				info, _ := cap.InfoFromContext(ctx)
				fmt.Printf("%s: %s, attempt %d\n", name, m.Topic, info.Attempt)
				err := next.Handle(ctx, m)
				fmt.Printf("%s: %v\n", name, err)
				return err
			})
		}
	}
	last := func(next subscribe.Handler) subscribe.Handler {
		return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
			defer close(done)
			return next.Handle(ctx, m)
		})
	}
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{subscribe.To("order.paid", func(context.Context, int) error {
			fmt.Println("handler")
			return nil
		}, subscribe.With(last, step("outer"), step("inner")))},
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
	<-done
	// Output:
	// outer: order.paid, attempt 1
	// inner: order.paid, attempt 1
	// handler
	// inner: <nil>
	// outer: <nil>
}

// A handler can send its reply to another topic, send none, or request a reply in turn.
func ExampleWithReplyTo_answer() {
	ctx := context.Background()
	told := make(chan string)
	tell := func(ctx context.Context, what string) error {
		info, _ := cap.InfoFromContext(ctx)
		told <- fmt.Sprintf("%s: %s (%s)", info.Message.Topic, what, info.Message.Headers["cap-corr-seq"])
		return nil
	}
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{
			subscribe.Reply("order.placed", func(ctx context.Context, what string) (string, error) {
				answer, _ := subscribe.AnswerFromContext(ctx)
				switch what {
				case "a sofa":
					answer.Topic = "haulier.asked" // instead of order.answered
				case "a bribe":
					answer.Topic = "" // no answer at all
				default:
					answer.ReplyTo = "warehouse.thanked"
				}
				return what, nil
			}),
			subscribe.Reply("order.answered", func(_ context.Context, what string) (string, error) {
				return "thanks for " + what, nil
			}),
			subscribe.To("haulier.*", tell), subscribe.To("warehouse.*", tell),
		},
	})
	if err != nil {
		panic(err)
	}
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = bus.Stop(ctx) }()

	for _, what := range []string{"a bribe", "a sofa", "a lamp"} {
		if err := bus.Publish(ctx, cap.NoTx, "order.placed", what, cap.WithReplyTo("order.answered")); err != nil {
			panic(err)
		}
		if what != "a bribe" {
			fmt.Println(<-told)
		}
	}
	// Output:
	// haulier.asked: a sofa (1)
	// warehouse.thanked: thanks for a lamp (2)
}
