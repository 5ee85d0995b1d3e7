// Command saga runs a checkout across three services: order, stock and payment. One order
// succeeds, one is refused, and one times out after its card was charged.
// order.go defines the saga.
//
//	go run ./examples/saga
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func main() {
	slog.SetLogLoggerLevel(slog.LevelWarn) // the warnings show the attempts that fail on purpose
	if err := run(context.Background(), os.Stdout); err != nil {
		log.Fatal(err)
	}
}

// services returns the subscriptions of each service. With a database, wrap the handlers
// in gormstore.Handle to get the transaction.
func services(out *log.Logger) map[string][]subscribe.Subscription {
	printer := func(format string) func(context.Context, string) error {
		return func(_ context.Context, what string) error {
			out.Printf(format, what)
			return nil
		}
	}
	reserve := func(_ context.Context, order string) (warehouse string, err error) {
		out.Printf("  stock: reserved for %s", order)
		return "north", nil
	}
	var charged sync.Map // the gateway's charges, by idempotency key
	charge := func(_ context.Context, o Order) error {
		if o.Card == "expired" {
			return saga.Refuse("card declined")
		}
		if _, repeated := charged.LoadOrStore(o.ID, true); !repeated {
			out.Print("  payment: charged")
		}
		if o.Card == "flaky" {
			return subscribe.RetryAfter(time.Minute, errors.New("the gateway's answer was lost"))
		}
		return nil
	}
	refund := func(_ context.Context, order string) error {
		if _, found := charged.LoadAndDelete(order); found { // there may be nothing to undo
			out.Printf("  payment: refunded %s", order)
		}
		return nil
	}
	return map[string][]subscribe.Subscription{
		"order": {
			checkout().Coordinator(),
			saga.Participant("order.approve", printer("  order: approved %s")),
			saga.Participant("order.reject", printer("  order: rejected %s")),
		},
		"stock": {
			saga.ParticipantWithResult("stock.reserve", reserve),
			saga.Participant("stock.release", printer("  stock: released for %s")),
			saga.Participant("stock.ship", printer("  stock: shipped from warehouse %s")),
		},
		"payment": {saga.Participant("payment.charge", charge), saga.Participant("payment.refund", refund)},
	}
}

func run(ctx context.Context, w io.Writer) (err error) {
	out := log.New(w, "", 0)
	broker := memqueue.New(memqueue.Config{})
	buses := map[string]*cap.Bus{}
	defer func() {
		for _, bus := range buses {
			err = errors.Join(err, bus.Stop(ctx))
		}
	}()
	for name, subs := range services(out) {
		bus, err := cap.New(cap.Options{
			Storage: memstore.New(memstore.Config{}), Transport: broker, DefaultGroupName: name, Subscriptions: subs,
			Registry: &subscribe.Registry{},
		})
		if err != nil {
			return err
		}
		if err := bus.Start(ctx); err != nil {
			return err
		}
		buses[name] = bus
	}

	bus := buses["order"]
	for i, card := range []string{"valid", "expired", "flaky"} {
		order := Order{ID: fmt.Sprint("order-", i+1), Card: card}
		out.Printf("%s, %s card", order.ID, card)
		err := bus.JoinTx(ctx, func(ctx context.Context, tx cap.Tx) error {
			_, err := checkout().Start(ctx, bus, tx, order.ID, order) // in the transaction that creates the order
			return err
		})
		if err != nil {
			return err
		}
		end, err := checkout().Wait(ctx, bus, order.ID)
		if err != nil {
			return err
		}
		out.Printf("  => %s", end.Status)
		if end.Reason != "" {
			out.Printf("     %s", end.Reason)
		}
	}
	return nil
}
