package saga_test

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// The payment is refused, so the saga releases the stock that it has reserved. The
// participants are usually in other services.
func Example() {
	type Purchase struct {
		Item  string
		Cents int
	}
	item := func(p Purchase) string { return p.Item }
	checkout := saga.Definition[Purchase]{Name: "checkout", Steps: []saga.Step[Purchase]{
		{Name: "stock", Action: saga.Send("stock.reserve", item), Compensate: saga.Send("stock.release", item)},
		{Name: "payment", Action: saga.Send("payment.charge", func(p Purchase) int { return p.Cents })},
	}}

	bus, err := cap.New(cap.Options{
		DefaultGroupName: "shop",
		Storage:          memstore.New(memstore.Config{}),
		Transport:        memqueue.New(memqueue.Config{}),
		Logger:           slog.New(slog.DiscardHandler),
		Subscriptions: []subscribe.Subscription{
			checkout.Coordinator(),
			saga.Participant("stock.reserve", func(_ context.Context, item string) error {
				fmt.Println("reserved", item)
				return nil
			}),
			saga.Participant("stock.release", func(_ context.Context, item string) error {
				fmt.Println("released", item)
				return nil
			}),
			saga.Participant("payment.charge", func(context.Context, int) error {
				return saga.Refuse("insufficient funds")
			}),
		},
	})
	if err != nil {
		panic(err)
	}
	ctx := context.Background()
	if err := bus.Start(ctx); err != nil {
		panic(err)
	}

	// Pass your transaction instead of NoTx to start the saga with your own writes.
	if _, err := checkout.Start(ctx, bus, cap.NoTx, "order-17", Purchase{Item: "lamp", Cents: 4900}); err != nil {
		panic(err)
	}
	state, err := checkout.Wait(ctx, bus, "order-17")
	if err != nil {
		panic(err)
	}
	fmt.Println(state.Status)

	if err := bus.Stop(ctx); err != nil {
		panic(err)
	}
	// Output:
	// reserved lamp
	// released lamp
	// compensated
}
