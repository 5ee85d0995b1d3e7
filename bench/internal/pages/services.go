package pages

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"time"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// RunServices runs the subcommand that measures one dashboard of several services.
func RunServices(ctx context.Context, args []string) (err error) {
	flags := flag.NewFlagSet("services", flag.ExitOnError)
	dsn := flags.String("postgres", cli.Postgres(), "DSN of PostgreSQL")
	count := flags.Int("services", 10, "services, each with its own tables and connections")
	rows := flags.Int("rows", 1_000_000, "retained rows per service, half in each table")
	runs := flags.Int("runs", 10, "requests per page")
	keep := flags.Bool("keep", false, "keep the tables for the next run")
	if err := cli.Parse(flags, args); err != nil {
		return err
	}
	if *count < 2 || *runs < 1 || *rows < 100_000 {
		return errors.New("-services must be at least 2, -runs at least 1, and -rows at least 100000")
	}
	var stores []*gormstore.Store
	defer func() {
		for _, store := range stores {
			err = errors.Join(err, closeStore(ctx, store, *keep))
		}
	}()
	now := time.Now()
	for i := range *count {
		prefix := fmt.Sprintf("bench_pages_%d_", i)
		store, err := openStore(*dsn, prefix)
		if err != nil {
			return err
		}
		stores = append(stores, store)
		if err := fill(ctx, store, day{prefix: prefix, rows: *rows / 2, end: now, service: i, chained: true}); err != nil {
			return err
		}
	}
	return measureServices(ctx, stores, *rows/2, *runs)
}

// measureServices runs a bus for each store. The dashboard has only the stores, as in gocap dashboard.
func measureServices(ctx context.Context, stores []*gormstore.Store, rows, runs int) (err error) {
	cfg := dashboard.Config{Authorizer: dashboard.AuthorizerFunc(anyone)}
	for i, store := range stores {
		bus, startErr := cap.New(cap.Options{
			Storage: store, Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
			Subscriptions: []subscribe.Subscription{subscribe.To("live", func(context.Context, string) error { return nil }, subscribe.Group("live"))},
		})
		if startErr == nil {
			startErr = bus.Start(ctx)
		}
		if startErr != nil {
			return startErr
		}
		defer func() { err = errors.Join(err, bus.Stop(ctx)) }()
		cfg.Services = append(cfg.Services, dashboard.Service{Name: fmt.Sprint("service", i), Storage: store})
	}
	d, err := dashboard.New(cfg)
	if err != nil {
		return err
	}
	defer d.Close()
	last, middle := len(stores)-1, rows/2|1
	flow := func(service int) string {
		return fmt.Sprintf("message?service=service%d&box=published&id=%s", service, rowID(service, middle))
	}
	for _, service := range []int{0, last} {
		if err := get(ctx, d, flow(service), "published by service0", fmt.Sprint("published by service", last)); err != nil {
			return err
		}
	}
	return measure(ctx, d, runs, "", "failures", "map", "search?q="+rowID(last, middle), "search?q=none", fmt.Sprint("search?q=", rows-100),
		flow(0), flow(last), "?service=service0", "messages?service=service0", "failures?service=service0")
}
