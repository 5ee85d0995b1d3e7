package compare

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"runtime"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"

	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/subscribe"
)

// transaction: the handler writes one row in the transaction that settles its
// message. River's jobs come from its own table, not from a broker.
func transaction(o options) []scenario {
	const pipelined = "by hand, pipelined"
	n, workers := 12_000, runtime.NumCPU()
	return []scenario{{stage: "transactional handler", storage: "postgres", transport: "rabbitmq " + o.queue, workers: workers, baseline: pipelined, variants: []variant{
		{raw, n, rawConsume(workers, 1)},
		{pipelined, n, rawConsumeWith(workers, 1, inPipeline)},
		{"gocap on pgx", n, pgxConsume(20, workers)},
		{"gocap", n, ourConsume(subscribe.To(topic, gormstore.SQLHandle(insertOrder)))},
		{"river tuned", n, riverTransaction(20, true)},
		{"river", n / 15, riverTransaction(20, false)},
	}}}
}

// commitDelay is what a slow disk adds to each write of the WAL.
const commitDelay = 2 * time.Millisecond

// equalConnections is transaction on pools of one size. Each side has one more connection: gocap for
// heartbeats, and River to listen. gocap has as many workers as it can have transactions.
func equalConnections(o options) (rows []scenario) {
	const riverTuned = "river tuned"
	for _, slow := range []bool{false, true} {
		for _, pool := range []int{4, 20} {
			n := 4_000
			sc := scenario{stage: fmt.Sprintf("transactional handler, pool of %d", pool), storage: "postgres", transport: "rabbitmq " + o.queue, workers: pool - 1, baseline: riverTuned}
			ours, theirs := pgxConsume(pool, sc.workers), riverTransaction(pool, true)
			if slow {
				sc.stage += ", slow commits"
				ours = withSlowCommits(ours)
				theirs = withSlowCommits(theirs)
				n = min(n, 500*pool)
			}
			sc.variants = []variant{{riverTuned, n, theirs}, {"gocap on pgx", n, ours}}
			rows = append(rows, sc)
		}
	}
	return rows
}

// withSlowCommits makes the server wait before it flushes the WAL. As with a slow disk, the commits that
// arrive meanwhile share the next flush. It needs a superuser, and has no effect without fsync.
func withSlowCommits(variant setup) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		u, err := url.Parse(s.o.postgres)
		if err != nil {
			return nil, err
		}
		q := u.Query()
		q.Set("commit_delay", strconv.FormatInt(commitDelay.Microseconds(), 10))
		q.Set("commit_siblings", "0")
		u.RawQuery = q.Encode()
		s.o.postgres = u.String()
		return variant(ctx, s)
	}
}

// pgxConsume is ourConsume on a pgx pool.
func pgxConsume(conns, workers int) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		_, dsn, err := s.consuming(ctx)
		if err != nil {
			return nil, err
		}
		pool, err := s.pgxPool(ctx, dsn, conns, nil)
		if err != nil {
			return nil, err
		}
		store, order := pgxstore.New(pool, pgxstore.Config{}), postgresEngine().order
		s.later(func(context.Context) error { return store.Close() })
		insert := pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, _ json.RawMessage) error {
			_, err := tx.Exec(ctx, order, "somebody", 42)
			return err
		})
		return s.emptyQueue(store, dsn, subscribe.To(topic, insert), workers), nil
	}
}

// inPipeline is inTransaction for one message, in the two round trips of a handler that may need the
// result of its statement.
func inPipeline(ctx context.Context, c *pgx.Conn, rows [][16]byte) error {
	var first, last pgx.Batch
	first.Queue("begin")
	first.Queue(postgresEngine().order, "somebody", 42)
	if err := c.SendBatch(ctx, &first).Close(); err != nil {
		return err
	}
	last.Queue(markOne, rows[0])
	last.Queue("commit")
	return c.SendBatch(ctx, &last).Close()
}

// riverTransaction: each job inserts its row and completes in one transaction.
func riverTransaction(conns int, tuned bool) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		dsn, err := s.postgres(ctx)
		if err != nil {
			return nil, err
		}
		pool, err := s.pgxPool(ctx, dsn, conns, nil)
		if err != nil {
			return nil, err
		}
		e := postgresEngine()
		if _, err := pool.Exec(ctx, e.orders); err != nil {
			return nil, err
		}
		var failed atomic.Int64
		r, err := s.riverOn(ctx, pool, dsn, tuned, func(ctx context.Context, j *river.Job[job]) error {
			err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				if _, err := tx.Exec(ctx, e.order, "somebody", 42); err != nil {
					return err
				}
				_, err := river.JobCompleteTx[*riverpgxv5.Driver](ctx, tx, j)
				return err
			})
			if err != nil {
				failed.Add(1)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		if err := r.fill(ctx, s); err != nil {
			return nil, err
		}
		return func(ctx context.Context) (measure, error) {
			m, err := timed(s.messages, func() error { return r.drain(ctx, s) })
			if n := failed.Load(); err == nil && n > 0 {
				err = errors.New("a job has failed")
			}
			return m, err
		}, nil
	}
}
