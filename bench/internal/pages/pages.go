// Package pages measures the dashboard on PostgreSQL: the latency of each page with many
// retained rows, and what operating costs a publisher.
package pages

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// Run runs the subcommand.
func Run(ctx context.Context, args []string) (err error) {
	flags := flag.NewFlagSet("dashboard", flag.ExitOnError)
	dsn := flags.String("postgres", cli.Postgres(), "DSN of PostgreSQL")
	rows := flags.Int("rows", 10_000_000, "retained rows, half in each table")
	runs := flags.Int("runs", 10, "requests per page")
	rounds := flags.Int("rounds", 8, "pairs of five-second publishing runs")
	keep := flags.Bool("keep", false, "keep the tables for the next run")
	if err := cli.Parse(flags, args); err != nil {
		return err
	}
	if *runs < 1 || *rows < 1000 {
		return errors.New("-runs must be at least 1, and -rows at least 1000")
	}
	cfg := postgres.Config{GORM: &gorm.Config{Logger: logger.Discard}}
	cfg.TablePrefix = "bench_pages_"
	store, err := postgres.Open(*dsn, cfg)
	if err != nil {
		return err
	}
	defer func() {
		if !*keep {
			err = errors.Join(err, store.MigrateDown(context.WithoutCancel(ctx), 0))
		}
		err = errors.Join(err, store.Close())
	}()
	if err := fill(ctx, store, *rows/2); err != nil {
		return err
	}
	err = withService(ctx, store, func(_ *cap.Bus, d http.Handler) error { return measurePages(ctx, d, *rows/2, *runs) })
	if err != nil || *rounds < 1 {
		return err
	}
	return measurePublishing(ctx, store, *rounds)
}

// withService runs f with a started bus and its dashboard.
func withService(ctx context.Context, store storage.Storage, f func(*cap.Bus, http.Handler) error) error {
	bus, err := cap.New(cap.Options{
		Storage: store, Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
		Subscriptions: []subscribe.Subscription{subscribe.To("live", func(context.Context, string) error { return nil }, subscribe.Group("live"))},
	})
	if err != nil {
		return err
	}
	anyone := func(*http.Request) dashboard.User { return dashboard.User{Role: dashboard.Operator} }
	d, err := dashboard.New(dashboard.Config{Bus: bus, Authorizer: dashboard.AuthorizerFunc(anyone)})
	if err != nil {
		return err
	}
	defer d.Close()
	if err := bus.Start(ctx); err != nil {
		return err
	}
	return errors.Join(f(bus, d), bus.Stop(ctx))
}

func get(ctx context.Context, d http.Handler, page string) error {
	w := httptest.NewRecorder()
	if d.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/"+page, nil)); w.Code >= http.StatusBadRequest {
		return fmt.Errorf("/%s: status %d: %s", page, w.Code, w.Body)
	}
	return nil
}

func measurePages(ctx context.Context, d http.Handler, rows, runs int) error {
	middle := fmt.Sprintf("00000000-0000-0000-0000-%012x", rows/2|1)
	earlier := time.Now().UTC().Add(-12 * time.Hour).Format(time.RFC3339)
	fmt.Printf("%9s %9s %9s  page\n", "first", "median", "slowest")
	for _, page := range []string{
		"", "failures", "failures?group=none", "messages", "messages?state=failed", "messages?state=scheduled", "messages?box=published&state=delayed",
		"messages?key=none", "messages?error=none", "messages?topic=none&before=" + earlier, "message?id=" + middle,
		"search?q=" + middle, "search?q=none", "search?q=no+*+cause",
		"confirm?action=retry", "confirm?action=replay&key=none", "subscriptions", "instances", "audit", "sagas",
	} {
		took := make([]time.Duration, 1+runs) // the first request may read from disk
		for i := range took {
			start := time.Now()
			if err := get(ctx, d, page); err != nil {
				return err
			}
			took[i] = time.Since(start)
		}
		slices.Sort(took[1:])
		fmt.Printf("%6d ms %6d ms %6d ms  /%s\n", took[0].Milliseconds(), took[1+runs/2].Milliseconds(), took[runs].Milliseconds(), page)
	}
	return nil
}
