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
	"strings"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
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
	const prefix = "bench_pages_"
	store, err := openStore(*dsn, prefix)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeStore(ctx, store, *keep)) }()
	if err := fill(ctx, store, day{prefix: prefix, rows: *rows / 2, end: time.Now()}); err != nil {
		return err
	}
	err = withService(ctx, store, func(_ *cap.Bus, d http.Handler) error { return measurePages(ctx, d, *rows/2, *runs) })
	if err != nil || *rounds < 1 {
		return err
	}
	return measurePublishing(ctx, store, *rounds)
}

func openStore(dsn, prefix string) (*gormstore.Store, error) {
	cfg := postgres.Config{GORM: &gorm.Config{Logger: logger.Discard}}
	cfg.TablePrefix = prefix
	return postgres.Open(dsn, cfg)
}

func closeStore(ctx context.Context, store *gormstore.Store, keep bool) (err error) {
	if !keep {
		err = store.MigrateDown(context.WithoutCancel(ctx), 0)
	}
	return errors.Join(err, store.Close())
}

func anyone(*http.Request) dashboard.User { return dashboard.User{Role: dashboard.Operator} }

// withService runs f with a started bus and its dashboard.
func withService(ctx context.Context, store storage.Storage, f func(*cap.Bus, http.Handler) error) error {
	bus, err := cap.New(cap.Options{
		Storage: store, Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
		Subscriptions: []subscribe.Subscription{subscribe.To("live", func(context.Context, string) error { return nil }, subscribe.Group("live"))},
	})
	if err != nil {
		return err
	}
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

// get requests a page, which must cover every service and contain the given parts.
func get(ctx context.Context, d http.Handler, page string, parts ...string) error {
	w := httptest.NewRecorder()
	if d.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/"+page, nil)); w.Code >= http.StatusBadRequest {
		return fmt.Errorf("/%s: status %d: %s", page, w.Code, w.Body)
	}
	text := w.Body.String()
	if strings.Contains(text, "is unavailable") || slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) }) {
		return fmt.Errorf("/%s leaves out a service, or one of %q: %s", page, parts, text)
	}
	return nil
}

func measurePages(ctx context.Context, d http.Handler, rows, runs int) error {
	middle := rowID(0, rows/2|1)
	earlier := time.Now().UTC().Add(-12 * time.Hour).Format(time.RFC3339)
	return measure(ctx, d, runs,
		"", "failures", "failures?group=none", "messages", "messages?state=failed", "messages?state=scheduled", "messages?box=published&state=delayed",
		"messages?key=none", "messages?error=none", "messages?topic=none&before="+earlier, "message?id="+middle,
		"search?q="+middle, "search?q=none", "search?q=no+*+cause",
		"confirm?action=retry", "confirm?action=replay&key=none", "subscriptions", "instances", "audit", "sagas", "map")
}

func measure(ctx context.Context, d http.Handler, runs int, pages ...string) error {
	fmt.Printf("%9s %9s %9s  page\n", "first", "median", "slowest")
	for _, page := range pages {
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
