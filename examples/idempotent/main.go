//go:build !capnofx

// Command idempotent shows ways to have an effect once, though its message is
// delivered ten times. An event says that 10 were paid from an account with 100;
// each way debits an account of its own, whose balance must be 90 in the end.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"path/filepath"

	"go.uber.org/fx"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// A way is one lesson, with the account on which it works.
type way struct {
	account string
	handle  handler
	balance func(db *gorm.DB, account string) (int, error)
}

func ways(db *gorm.DB) []way {
	return []way{
		{"nothing", func(_ context.Context, p Paid) error { return debit(db, "nothing", p.Amount) }, balance},
		{"absolute", withoutTx(absolute(db)), balance},
		{"mark", withoutTx(mark(db)), left},
		{"insert", withoutTx(insert(db)), left},
		{"precondition", withoutTx(precondition(db)), balance},
		{"optimistic lock", withoutTx(optimistic(db)), balance},
		{"tracker", nil, balance},      // Till, in tracker.go
		{"business key", nil, balance}, // in businesskey.go
		{"transactional", gormstore.Handle(transactional), balance},
	}
}

// withoutTx declares that a handler means to write outside the inbox transaction, because its
// writes are safe to repeat. Otherwise gocap warns of each write that survives a failed attempt.
func withoutTx(next handler) handler {
	return func(ctx context.Context, p Paid) error { return next(cap.ContextWithTx(ctx, cap.NoTx), p) }
}

// subscriptions are those of the ways with a handler, and the business key's.
func subscriptions(store *gormstore.Store) []subscribe.Subscription {
	subs := []subscribe.Subscription{businessKey(store.DB())}
	for _, w := range ways(store.DB()) {
		if w.handle != nil {
			subs = append(subs, subscribe.To("order.paid", w.handle, subscribe.Group(w.account), subscribe.With(lossy)))
		}
	}
	return subs
}

// run delivers the event, and returns the balances by account.
func run(ctx context.Context, file string) (balances map[string]int, err error) {
	store, err := openBooks(file)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	tracker := gormtracker.New(store.DB(), gormtracker.Config{})
	if err := tracker.Migrate(ctx); err != nil {
		return nil, err
	}
	for _, w := range ways(store.DB()) {
		if err := openAccount(store.DB(), w.account); err != nil {
			return nil, err
		}
	}
	var bus *cap.Bus
	var queue *memqueue.Queue
	app := fx.New(
		fx.NopLogger,
		fx.Supply(cap.Options{
			Registry: &subscribe.Registry{}, ImmediateRetries: times,
		}, fx.Annotate(tracker, fx.As(new(idempotency.Tracker)))),
		fx.Supply(store.DB()), // the application's own *gorm.DB, which stays open
		cap.ProvideStorage(gormstore.New, gormstore.Config{}),
		cap.ProvideTransport(memqueue.New, memqueue.Config{}),
		fx.Provide(NewTill, cap.Module),
		cap.Handlers(
			subscriptions,
			func(t *Till) ([]subscribe.Subscription, error) { return subscribe.Tagged(t, subscribe.With(lossy)) },
		),
		fx.Populate(&bus, &queue),
	)
	if err := app.Start(ctx); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, app.Stop(context.WithoutCancel(ctx))) }()
	if err := deliver(ctx, bus, queue, len(ways(store.DB()))-1); err != nil {
		return nil, err
	}
	balances = map[string]int{}
	for _, w := range ways(store.DB()) {
		if balances[w.account], err = w.balance(store.DB(), w.account); err != nil {
			return nil, err
		}
	}
	return balances, nil
}

func main() {
	slog.SetLogLoggerLevel(slog.LevelWarn) // the warnings show the attempts that fail on purpose
	dir, err := os.MkdirTemp("", "idempotent")
	check(err)
	defer func() { check(os.RemoveAll(dir)) }()
	balances, err := run(context.Background(), filepath.Join(dir, "books.db"))
	check(err)
	fmt.Println("An event is delivered ten times; 90 is right.")
	for _, w := range ways(nil) {
		fmt.Printf("%16s: %3d\n", w.account, balances[w.account])
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
