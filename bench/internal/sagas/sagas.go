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
	orders, rounds, waiting int
	bus                     *cap.Bus
	slots                   chan struct{}
}

// Run runs the subcommand.
func Run(ctx context.Context, args []string) (err error) {
	b := benchmark{slots: make(chan struct{}, inFlight)}
	flags := flag.NewFlagSet("saga", flag.ExitOnError)
	dsn := flags.String("postgres", cli.Postgres(), "URL of PostgreSQL")
	broker := flags.String("rabbitmq", cli.RabbitMQ(), "URL of RabbitMQ")
	flags.IntVar(&b.orders, "orders", 1000, "orders per run")
	flags.IntVar(&b.rounds, "rounds", 5, "pairs of runs")
	flags.IntVar(&b.waiting, "waiting", 100_000, "sagas that wait for a reply in the second part")
	shared := flags.Int("shared", 1, "subscribe.SharedTx of the coordinator and the participants")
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
	b.bus, err = cap.New(cap.Options{
		Storage: store, Transport: tr, Version: name, DefaultGroupName: "orders", Registry: &subscribe.Registry{},
		Logger: slog.New(slog.DiscardHandler), Subscriptions: subscriptions(func() { <-b.slots }, *shared),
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
FROM (SELECT * FROM cap_sagas WHERE status = 'completed' LIMIT 1) AS s, generate_series(1, ?::int) AS i`

func (b *benchmark) run(ctx context.Context, db *gorm.DB) error {
	if err := b.compare(ctx, 0); err != nil {
		return err
	}
	if err := db.Exec(addWaiting, time.Now().Add(24*time.Hour).UnixMicro(), b.waiting).Error; err != nil {
		return err
	}
	if err := db.Exec("VACUUM ANALYZE cap_sagas").Error; err != nil { // or autovacuum would run during a round
		return err
	}
	return b.compare(ctx, b.waiting)
}

// compare runs the flows in alternating order, and prints the round with the median ratio.
func (b *benchmark) compare(ctx context.Context, waiting int) (err error) {
	flows, rates, ratios := []starter{startByHand, startSaga(definition())}, make([][2]float64, b.rounds), make([]float64, b.rounds)
	for round := range rates {
		for _, flow := range []int{round % 2, 1 - round%2} {
			if rates[round][flow], err = b.measure(ctx, flows[flow]); err != nil {
				return err
			}
		}
		ratios[round] = rates[round][1] / rates[round][0]
	}
	sorted := slices.Sorted(slices.Values(ratios))
	median := slices.Index(ratios, sorted[b.rounds/2])
	fmt.Printf("%d waiting: by hand %.0f/s, saga %.0f/s, ratio %.2f of %.2f\n", waiting, rates[median][0], rates[median][1], ratios[median], sorted)
	return nil
}

// measure returns finished orders per second, with four starters.
func (b *benchmark) measure(ctx context.Context, start starter) (float64, error) {
	const starters = 4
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
			for i := first; i < b.orders && takeSlot(); i += starters {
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
	return float64(b.orders) / time.Since(begun).Seconds(), context.Cause(ctx)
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
