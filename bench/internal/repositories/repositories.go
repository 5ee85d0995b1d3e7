// Package repositories measures the pool that follows the context on PostgreSQL: handlers that insert one row
// against those that get their transaction, and queries outside a transaction against the plain pool.
//
//	./with-servers.sh go -C bench run . repositories
package repositories

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const (
	workers = 8
	insert  = "INSERT INTO bench_repositories.charges VALUES ($1)"
)

type charge struct{ Cents int }

// TableName implements gorm's schema.Tabler.
func (charge) TableName() string { return "bench_repositories.charges" }

// workload returns its operations a second.
type workload func(context.Context) (float64, error)

type site struct {
	store    *gormstore.Store
	messages int
}

// Run runs the subcommand.
func Run(ctx context.Context, args []string) (err error) {
	flags := flag.NewFlagSet("repositories", flag.ExitOnError)
	runs := flags.Int("runs", 7, "pairs of runs for each comparison")
	messages := flags.Int("messages", 2000, "messages in a run, and queries of each worker")
	if err := cli.Parse(flags, args); err != nil {
		return err
	}
	if *runs < 1 || *messages < 1 {
		return errors.New("-runs and -messages must be positive")
	}
	store, err := postgres.Open(cli.Postgres(), postgres.Config{Schema: "bench_repositories"})
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, store.DB().Exec("DROP SCHEMA bench_repositories CASCADE").Error, store.Close())
	}()
	plain, err := store.DB().DB()
	if err := errors.Join(err, store.Migrate(ctx), store.DB().Exec("CREATE TABLE bench_repositories.charges (cents int PRIMARY KEY)").Error); err != nil {
		return err
	}
	s := site{store, *messages}
	pool := store.ContextSQLDB()
	onPool := s.handling(func(ctx context.Context, n int) error {
		_, err := pool.ExecContext(ctx, insert, n)
		return err
	})
	sqlHandle := s.handling(gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, n int) error {
		_, err := tx.ExecContext(ctx, insert, n)
		return err
	}))
	onGorm := func(db *gorm.DB) workload {
		return s.handling(func(ctx context.Context, n int) error { return db.WithContext(ctx).Create(&charge{n}).Error })
	}
	handle := s.handling(gormstore.Handle(func(_ context.Context, tx *gorm.DB, n int) error { return tx.Create(&charge{n}).Error }))
	return errors.Join(
		compare(ctx, *runs, "INSERT, against SQLHandle", onPool, sqlHandle),
		compare(ctx, *runs, "query, against the plain pool", s.querying(pool), s.querying(plain)),
		compare(ctx, *runs, "gorm's Create, against Handle", onGorm(store.ContextDB()), handle),
		compare(ctx, *runs, "the same with SkipDefaultTransaction", onGorm(store.ContextDB().Session(&gorm.Session{SkipDefaultTransaction: true})), handle),
	)
}

// compare alternates the order within the pairs, and prints the medians.
func compare(ctx context.Context, runs int, name string, ours, baseline workload) error {
	var rates [2][]float64
	var ratios []float64
	for run := range runs {
		for _, side := range []int{run % 2, 1 - run%2} {
			rate, err := []workload{ours, baseline}[side](ctx)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			rates[side] = append(rates[side], rate)
		}
		ratios = append(ratios, rates[0][run]/rates[1][run])
	}
	median := func(values []float64) float64 { return slices.Sorted(slices.Values(values))[runs/2] }
	fmt.Printf("%-38s %6.0f/s against %6.0f/s, ratio %.2f (%.2f to %.2f)\n",
		name, median(rates[0]), median(rates[1]), median(ratios), slices.Min(ratios), slices.Max(ratios))
	return nil
}

// handling times a backlog that is in the inbox already, so that sending and receiving do not hide the difference.
func (s site) handling(handler func(context.Context, int) error) workload {
	return func(ctx context.Context) (rate float64, err error) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
		defer cancel()
		if err := s.store.DB().Exec("TRUNCATE bench_repositories.charges, bench_repositories.cap_received, bench_repositories.cap_published").Error; err != nil {
			return 0, err
		}
		stored, start := context.WithCancel(ctx)
		handled, finish := context.WithCancel(ctx)
		defer start()
		defer finish()
		var calls atomic.Int64
		bus, err := cap.New(cap.Options{
			Storage: s.store, Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{},
			Concurrency: workers, Logger: slog.New(slog.DiscardHandler),
			Subscriptions: []subscribe.Subscription{subscribe.To("charge", func(ctx context.Context, n int) error {
				<-stored.Done()
				if calls.Add(1) == int64(s.messages) {
					defer finish()
				}
				return handler(ctx, n)
			})},
		})
		if err != nil {
			return 0, err
		}
		if err := bus.Start(ctx); err != nil {
			return 0, err
		}
		defer func() { err = errors.Join(err, bus.Stop(ctx)) }()
		msgs := make([]cap.Outgoing, s.messages)
		for i := range msgs {
			msgs[i] = cap.Outgoing{Topic: "charge", Msg: i}
		}
		if err := errors.Join(bus.PublishMany(ctx, cap.NoTx, msgs...), s.awaitRows(ctx, "bench_repositories.cap_received")); err != nil {
			return 0, err
		}
		began := time.Now()
		start()
		<-handled.Done()
		rate = float64(s.messages) / time.Since(began).Seconds()
		return rate, s.awaitRows(ctx, charge{}.TableName())
	}
}

// awaitRows waits until a table has a row for each message.
func (s site) awaitRows(ctx context.Context, table string) error {
	for {
		var rows int64
		if err := s.store.DB().WithContext(ctx).Table(table).Count(&rows).Error; err != nil || rows == int64(s.messages) {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// querying reads the rows of the last handling by their primary key.
func (s site) querying(db *sql.DB) workload {
	return func(ctx context.Context) (float64, error) {
		errs := make([]error, workers)
		began := time.Now()
		var all sync.WaitGroup
		for worker := range workers {
			all.Go(func() {
				for n := 0; n < s.messages && errs[worker] == nil; n++ {
					errs[worker] = db.QueryRowContext(ctx, "SELECT cents FROM bench_repositories.charges WHERE cents = $1", n).Scan(new(int))
				}
			})
		}
		all.Wait()
		return float64(workers*s.messages) / time.Since(began).Seconds(), errors.Join(errs...)
	}
}
