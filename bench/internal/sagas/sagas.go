// Package sagas compares a three-step saga with the same messages chained by hand, on
// PostgreSQL and RabbitMQ.
package sagas

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// inFlight is the number of orders in progress at a time.
const inFlight = 128

type benchmark struct {
	results                 cli.Rates
	orders, rounds, waiting int
	limit                   time.Duration
	flows                   []flow
	bus                     *cap.Bus
	slots                   chan struct{}
}

// Run runs the subcommand.
func Run(ctx context.Context, args []string) error { return measureInto(ctx, args, cli.Rates{}) }

// Measure is Run, and also returns the rates.
func Measure(ctx context.Context, args []string) (cli.Rates, error) {
	rates := cli.Rates{}
	return rates, measureInto(ctx, args, rates)
}

func measureInto(ctx context.Context, args []string, results cli.Rates) (err error) {
	b := benchmark{results: results, flows: flows(), slots: make(chan struct{}, inFlight)}
	flags := flag.NewFlagSet("saga", flag.ExitOnError)
	dsn := flags.String("postgres", cli.Postgres(), "URL of PostgreSQL")
	broker := flags.String("rabbitmq", cli.RabbitMQ(), "URL of RabbitMQ")
	flags.IntVar(&b.orders, "orders", 500, "orders per run")
	flags.IntVar(&b.rounds, "rounds", 5, "the most runs of each flow")
	flags.DurationVar(&b.limit, "limit", 80*time.Second, "start no round that would end after this time")
	flags.IntVar(&b.waiting, "waiting", 0, "further sagas that wait for a reply meanwhile")
	workers := flags.Int("workers", 8, "Options.Concurrency")
	if err := cli.Parse(flags, args); err != nil {
		return err
	}
	address, err := url.Parse(*dsn)
	if err != nil || b.orders < 1 || b.rounds < 1 {
		return errors.New("-postgres must be a URL, and -orders and -rounds positive")
	}
	name := fmt.Sprint("saga", time.Now().Unix())
	address.RawQuery = strings.TrimPrefix(address.RawQuery+"&search_path="+name, "&")
	store, err := postgres.Open(address.String(), postgres.Config{GORM: &gorm.Config{Logger: logger.Discard}})
	if err != nil {
		return err
	}
	db, tr := store.DB(), rabbitmq.New(rabbitmq.Config{URL: *broker, Exchange: "bench"})
	defer func() {
		err = errors.Join(err, tr.Close(), deleteQueues(*broker, name), db.Exec("DROP SCHEMA "+name+" CASCADE").Error, store.Close())
	}()
	if err := db.Exec("CREATE SCHEMA " + name + "; CREATE TABLE effects (id text); CREATE TABLE orders (id text PRIMARY KEY, note text, step int)").Error; err != nil {
		return err
	}
	subs := []subscribe.Subscription{subscribe.To("finished", func(context.Context, *cap.Message) error { <-b.slots; return nil })}
	for _, f := range b.flows {
		subs = append(subs, f.subs...)
	}
	b.bus, err = cap.New(cap.Options{
		Storage: store, Transport: tr, Version: name, DefaultGroupName: "orders", Registry: &subscribe.Registry{},
		Logger: slog.New(slog.DiscardHandler), Subscriptions: subs, Concurrency: *workers,
	})
	if err != nil {
		return err
	}
	if err := b.bus.Start(ctx); err != nil {
		return err
	}
	return errors.Join(b.run(ctx, db), b.bus.Stop(ctx))
}

// addWaiting copies a saga as running ones with a deadline tomorrow.
const addWaiting = `INSERT INTO cap_sagas (name, id, run, definition, status, due_micros, content)
SELECT name, id || int4send(i), run || int4send(i), definition, 'running', ?::bigint + i, content
FROM (SELECT * FROM cap_sagas WHERE status = 'completed' AND name = 'defaults' LIMIT 1) AS s, generate_series(1, ?::int) AS i`

func (b *benchmark) run(ctx context.Context, db *gorm.DB) error {
	deadline := time.Now().Add(b.limit)
	for _, f := range b.flows { // opens the connections and prepares the statements
		if _, err := b.measure(ctx, f.start, min(b.orders, inFlight/2)); err != nil {
			return err
		}
	}
	if b.waiting > 0 {
		if err := db.Exec(addWaiting, time.Now().Add(24*time.Hour).UnixMicro(), b.waiting).Error; err != nil {
			return err
		}
		if err := db.Exec("VACUUM ANALYZE cap_sagas").Error; err != nil { // or autovacuum would run during a round
			return err
		}
	}
	return b.compare(ctx, deadline)
}

// compare runs the flows in rotating order, and prints their rates.
func (b *benchmark) compare(ctx context.Context, deadline time.Time) error {
	rates := make([][]float64, len(b.flows))
	for round := range b.rounds {
		begun := time.Now()
		for turn := range b.flows {
			i := (round + turn) % len(b.flows)
			rate, err := b.measure(ctx, b.flows[i].start, b.orders)
			if err != nil {
				return err
			}
			rates[i] = append(rates[i], rate)
		}
		if time.Until(deadline) < time.Since(begun) {
			break
		}
	}
	fmt.Println("| Flow | Orders a second | Against by hand | Rounds |\n|---|---|---|---|")
	for i, f := range b.flows {
		b.results[f.title] = rates[i]
		fmt.Printf("| %s | %.0f | %.2f | %.0f |\n", f.title, median(rates[i]), median(rates[i])/median(rates[0]), rates[i])
	}
	return nil
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// measure returns finished orders per second, with eight starters.
func (b *benchmark) measure(ctx context.Context, start starter, orders int) (float64, error) {
	const starters = 8
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	takeSlot := func() bool {
		select {
		case b.slots <- struct{}{}:
			return true
		case <-ctx.Done():
			return false
		}
	}
	begun := time.Now()
	var all sync.WaitGroup
	for first := range starters {
		all.Go(func() {
			for i := first; i < orders && takeSlot(); i += starters {
				o := order{ID: cap.NewID(), Note: strings.Repeat("x", 192)}
				if err := b.bus.InTx(ctx, func(ctx context.Context, tx cap.Tx) error { return start(ctx, b.bus, tx, o) }); err != nil {
					fail(err)
				}
			}
		})
	}
	all.Wait()
	for range inFlight { // every order has finished once all slots can be taken
		if !takeSlot() {
			return 0, context.Cause(ctx)
		}
	}
	for range inFlight {
		<-b.slots
	}
	return float64(orders) / time.Since(begun).Seconds(), context.Cause(ctx)
}

func deleteQueues(broker, version string) error {
	conn, err := amqp091.Dial(broker)
	if err != nil {
		return err
	}
	ch, err := conn.Channel()
	if err != nil {
		return errors.Join(err, conn.Close())
	}
	_, orders := ch.QueueDelete("orders."+version, false, false, false)
	_, participants := ch.QueueDelete("participants."+version, false, false, false)
	return errors.Join(orders, participants, ch.ExchangeDelete("bench."+version, false, false), conn.Close())
}
