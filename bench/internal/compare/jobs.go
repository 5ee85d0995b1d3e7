package compare

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/pgxtx"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const (
	// jobConns is the size of the one pool that a variant's publishers and workers share.
	jobConns = 20

	insertReceipt = `INSERT INTO receipts (job) VALUES ($1)`
)

// receiptJob is the job of the stage "jobs". Its handler inserts a receipt with its number.
type receiptJob struct {
	Number int64  `json:"number"`
	Text   string `json:"text"`
}

// Kind implements river.JobArgs.
func (receiptJob) Kind() string { return topic }

// jobs runs background jobs in one process, without a broker. Each publisher commits an order and enqueues a job,
// and each job inserts one row. A run ends when the last of these rows is committed.
func jobs(o options) []scenario {
	const n = 8000
	return append([]scenario{{stage: "background jobs", storage: "postgres", transport: "in process", workers: publishers, baseline: "river on pgx", variants: []variant{
		{"asynq", n, asynqJobs},
		{"river on pgx", n, riverJobsOnPgx(completeInTx)},
		{"river on database/sql", n, riverJobsOnSQL},
		{"river on pgx, completed afterwards", n, riverJobsOnPgx(completeAfterwards)},
		{"gocap", n, ourJobsOnSQL},
		{"gocap on pgx", n, ourJobsOnPgx()},
		{"gocap on pgx, shared transaction", n, ourJobsOnPgx(subscribe.SharedTx(100))},
	}}}, append(jobsBesideAPI(o), jobStarts(o)...)...)
}

// jobSource returns a function that makes the jobs 1, 2, 3 and so on. Their JSON has about the size of a body.
func (s *site) jobSource() func() receiptJob {
	const envelope = len(`{"number":1000,"text":""}`)
	text := strings.TrimSuffix(string(s.body()), `"}`)[envelope-len(`"}`):] // only words remain
	var last atomic.Int64
	return func() receiptJob { return receiptJob{Number: last.Add(1), Text: text} }
}

// jobSchema makes the site's schema with the application's tables. It returns a connection for checks, which is not in the measured pool.
func (s *site) jobSchema(ctx context.Context) (*pgx.Conn, error) {
	if _, err := s.postgres(ctx); err != nil {
		return nil, err
	}
	conns, err := s.connect(ctx, 1)
	if err != nil {
		return nil, err
	}
	_, err = conns[0].Exec(ctx, postgresEngine().orders+`; CREATE TABLE receipts (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, job bigint NOT NULL)`)
	return conns[0], err
}

// runJobs measures from the first order until done is complete. It then checks that each job has its order and exactly one receipt.
func (s *site) runJobs(check *pgx.Conn, publish func(context.Context) error, done *tally) func(context.Context) (measure, error) {
	return func(ctx context.Context) (measure, error) {
		m, err := publishAll(ctx, s, done, publish)
		if err != nil {
			return m, err
		}
		var orders, receipts, distinct int
		err = check.QueryRow(ctx, `SELECT (SELECT count(*) FROM orders), count(*), count(DISTINCT job) FILTER (WHERE job BETWEEN 1 AND $1) FROM receipts`,
			s.messages).Scan(&orders, &receipts, &distinct)
		if err == nil && (orders != s.messages || receipts != s.messages || distinct != s.messages) {
			err = fmt.Errorf("there are %d orders and %d receipts of %d jobs, want %d of each", orders, receipts, distinct, s.messages)
		}
		return m, err
	}
}

// startJobBus starts a bus on memqueue. The tally is complete when all jobs have succeeded in both the outbox and the inbox.
func (s *site) startJobBus(ctx context.Context, store storage.Storage, sub subscribe.Subscription) (*cap.Bus, *tally, error) {
	t := newTally(2 * s.messages)
	bus, err := s.start(ctx, settledCounts(busOptions(store, memqueue.New(memqueue.Config{}), sub), t))
	if err != nil {
		return nil, nil, err
	}
	s.expectSucceeded("published")
	s.expectSucceeded("received")
	return bus, t, nil
}

func ourJobsOnSQL(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
	check, err := s.jobSchema(ctx)
	if err != nil {
		return nil, err
	}
	store, err := postgres.Open(s.dsn, postgres.Config{MaxConns: jobConns, GORM: gormConfig()})
	if err != nil {
		return nil, err
	}
	s.closeLater(store)
	pool, err := store.DB().DB()
	if err = errors.Join(err, store.Migrate(ctx)); err != nil {
		return nil, err
	}
	handler := gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, j receiptJob) error {
		_, err := tx.ExecContext(ctx, insertReceipt, j.Number)
		return err
	})
	bus, t, err := s.startJobBus(ctx, store, subscribe.To(topic, handler))
	if err != nil {
		return nil, err
	}
	next := s.jobSource()
	enqueue := inSQL(func(ctx context.Context, tx *sql.Tx) error { return bus.Publish(ctx, tx, topic, next()) })
	return s.runJobs(check, enqueue.business(pool, postgresEngine().insertOrder), t), nil
}

func ourJobsOnPgx(options ...subscribe.Option) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		check, err := s.jobSchema(ctx)
		if err != nil {
			return nil, err
		}
		pool, err := s.pgxPool(ctx, s.dsn, jobConns, func(c *pgxpool.Config) { c.ConnConfig.Tracer = pgxtx.Tracer{} })
		if err != nil {
			return nil, err
		}
		store := pgxstore.New(pool, pgxstore.Config{})
		s.closeLater(store)
		if err := store.Migrate(ctx); err != nil {
			return nil, err
		}
		handler := pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, j receiptJob) error {
			_, err := tx.Exec(ctx, insertReceipt, j.Number)
			return err
		})
		bus, t, err := s.startJobBus(ctx, store, subscribe.To(topic, handler, options...))
		if err != nil {
			return nil, err
		}
		next := s.jobSource()
		enqueue := inPgx(func(ctx context.Context, tx pgx.Tx) error { return bus.Publish(ctx, tx, topic, next()) })
		return s.runJobs(check, enqueue.business(pool), t), nil
	}
}
