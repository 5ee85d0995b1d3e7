// Package workers compares a subscription whose workers an operator has raised with one that was started with
// that number. The backlog is in PostgreSQL.
package workers

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const (
	group, topic = "shop", "mail"
	few, many    = 2, 16
	handlerTime  = 50 * time.Millisecond
	backlog      = 10_000 // lasts for both buses
	window       = 5 * time.Second
	// The raised subscription must reach targetShare of the other's rate within targetTime, and keep it.
	targetShare, targetTime = 0.95, 10 * time.Second
)

type benchmark struct {
	results cli.Rates
	store   storage.Storage
	handled atomic.Int64
}

// Run runs the subcommand.
func Run(ctx context.Context, args []string) error { return measureInto(ctx, args, cli.Rates{}) }

// Measure is Run, and also returns the rates.
func Measure(ctx context.Context, args []string) (cli.Rates, error) {
	rates := cli.Rates{}
	return rates, measureInto(ctx, args, rates)
}

func measureInto(ctx context.Context, args []string, results cli.Rates) (err error) {
	flags := flag.NewFlagSet("workers", flag.ExitOnError)
	dsn := flags.String("postgres", cli.Postgres(), "URL of PostgreSQL")
	if err := cli.Parse(flags, args); err != nil {
		return err
	}
	address, err := url.Parse(*dsn)
	if err != nil {
		return errors.New("-postgres must be a URL")
	}
	schema := fmt.Sprint("workers", time.Now().Unix())
	address.RawQuery = strings.TrimPrefix(address.RawQuery+"&search_path="+schema, "&")
	store, err := postgres.Open(address.String(), postgres.Config{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.DB().Exec("DROP SCHEMA "+schema+" CASCADE").Error, store.Close()) }()
	if err := store.DB().Exec("CREATE SCHEMA " + schema).Error; err != nil {
		return err
	}
	b := &benchmark{results: results, store: store}
	if err := b.withBus(ctx, few, func(bus *cap.Bus) error { return publishBacklog(ctx, bus) }); err != nil {
		return err
	}
	var reference float64
	err = b.withBus(ctx, many, func(*cap.Bus) error {
		time.Sleep(time.Second) // opens the connections
		reference = b.rate(window)
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	return b.withBus(ctx, few, func(*cap.Bus) error { return b.raise(ctx, reference) })
}

func (b *benchmark) withBus(ctx context.Context, workers int, use func(*cap.Bus) error) error {
	sub := subscribe.To(topic, func(context.Context, int) error {
		time.Sleep(handlerTime)
		b.handled.Add(1)
		return nil
	}, subscribe.Concurrency(workers))
	bus, err := cap.New(cap.Options{
		Storage: b.store, Transport: memqueue.New(memqueue.Config{}), DefaultGroupName: group, Registry: &subscribe.Registry{},
		Logger: slog.New(slog.DiscardHandler), Subscriptions: []subscribe.Subscription{sub},
	})
	if err != nil {
		return err
	}
	if err := bus.Start(ctx); err != nil {
		return err
	}
	return errors.Join(use(bus), bus.Stop(ctx))
}

func publishBacklog(ctx context.Context, bus *cap.Bus) error {
	for i := range backlog {
		if err := bus.Publish(ctx, cap.NoTx, topic, i); err != nil {
			return err
		}
	}
	return bus.Flush(ctx)
}

// rate returns the messages a second during the next period.
func (b *benchmark) rate(period time.Duration) float64 {
	begun := time.Now()
	before := b.handled.Load()
	time.Sleep(period)
	return float64(b.handled.Load()-before) / time.Since(begun).Seconds()
}

// raise makes the change just after the bus has read the changes, and without waking it, which is the worst case.
func (b *benchmark) raise(ctx context.Context, reference float64) error {
	op, err := operator.New(b.store, operator.Config{})
	if err != nil {
		return err
	}
	before := b.rate(window + 100*time.Millisecond)
	begun := time.Now()
	if _, err := op.SetWorkers(ctx, operator.SubscriptionID{Group: group, Subscriber: topic}, many, operator.WorkersOptions{}); err != nil {
		return err
	}
	for time.Since(begun) <= targetTime {
		if b.rate(time.Second) >= targetShare*reference {
			break
		}
	}
	took := time.Since(begun)
	after := b.rate(window)
	b.results["started with 2"] = []float64{before}
	b.results["started with 16"] = []float64{reference}
	b.results["raised to 16"] = []float64{after}
	fmt.Println("| Workers | Messages a second |\n|---|---|")
	fmt.Printf("| Started with %d | %.0f |\n| Started with %d | %.0f |\n", few, before, many, reference)
	fmt.Printf("| Raised from %d to %d, after %.0f s | %.0f |\n", few, many, took.Seconds(), after)
	if took > targetTime || after < targetShare*reference {
		return fmt.Errorf("the raised subscription did not reach and keep %.0f%% of the rate within %s", 100*targetShare, targetTime)
	}
	return nil
}
