package sqlqueue

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/util/await"
	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// core is what the transports of all versions have together.
type core struct {
	cfg     Config
	given   Config
	tables  tables // final once setUp has succeeded
	dialect dialect
	db      *sql.DB // set by ready

	verified   atomic.Bool   // the tables are known to be usable
	setupLock  chan struct{} // held during setUp; guards the next two fields
	wasReady   bool          // setUp has succeeded before
	groupsLost bool          // the tables are new or were emptied, and redeclare has yet to succeed

	// pollBytes limits the size of a poll's result, see adaptPollBytes.
	pollBytes atomic.Int64
	// turns limits concurrent polls and flushes, to leave one connection for lease renewals.
	// It is nil for an unlimited pool.
	turns chan struct{}

	sweeping atomic.Bool  // one receiver does at a time
	swept    atomic.Int64 // seq up to which messages were examined

	routing routing

	auditor  broker.Auditor
	groupIDs sync.Map // groupKey to the ID that the group had at its last declaration

	mu         sync.Mutex
	closed     context.Context //nolint:containedctx // ends when Close is called
	markClosed context.CancelFunc
	declared   map[groupKey]transport.Source
	receivers  map[*receiver]struct{}
	ended      sync.WaitGroup // Receives
}

// join adds a receiver to those that Close ends.
func (c *core) join(r *receiver) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed.Err() != nil {
		return errClosed
	}
	c.receivers[r] = struct{}{}
	c.ended.Add(1)
	return nil
}

func (c *core) leave(r *receiver) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.receivers, r)
	c.ended.Done()
}

// wake makes the local receivers of these groups poll now. NOTIFY is not used: it
// serializes the commits of senders and needs a listening connection.
func (c *core) wake(groups map[int64]struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for r := range c.receivers {
		if _, there := groups[r.group.id]; there {
			notify.Signal(r.wake)
		}
	}
}

// untilClosed returns a context that Close cancels.
func (c *core) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(c.closed, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

func (c *core) open() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed.Err() != nil {
		return errClosed
	}
	if c.db == nil {
		if err := c.cfg.checkDB(); err != nil {
			return c.classify(err)
		}
		c.db = c.cfg.pool()
		if conns := c.db.Stats().MaxOpenConnections; conns > 0 {
			c.turns = make(chan struct{}, max(1, conns-1))
		}
	}
	return nil
}

// takeTurn waits for a turn, or reports that done came first.
func (c *core) takeTurn(done <-chan struct{}) bool {
	if c.turns == nil {
		return true
	}
	select {
	case c.turns <- struct{}{}:
		return true
	case <-done:
		return false
	}
}

// endTurn gives it back.
func (c *core) endTurn() {
	if c.turns != nil {
		<-c.turns
	}
}

// querier is the pool or a transaction.
type querier interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// statement runs one statement, bounded. It needs one round trip unless PostgreSQL aborts it
// because the session defaults to a stricter isolation level; the repetition sets the level.
func (c *core) statement(ctx context.Context, run func(ctx context.Context, db querier) error) error {
	const serializationFailure = "40001"
	ctx, cancel := context.WithTimeout(ctx, c.cfg.RequestTimeout)
	defer cancel()
	err := run(ctx, c.db)
	if c.cfg.Driver.Code(err) == serializationFailure {
		return c.inTx(ctx, func(ctx context.Context, tx *sql.Tx) error { return run(ctx, tx) })
	}
	return c.failed(err)
}

// exec runs a statement and returns the number of changed rows.
func (c *core) exec(ctx context.Context, query string, args ...any) (n int64, err error) {
	err = c.statement(ctx, func(ctx context.Context, db querier) error {
		res, err := mysqltx.Exec(ctx, db, query, c.cfg.Driver.Args(args)...)
		if err == nil {
			n, err = res.RowsAffected()
		}
		return err
	})
	return n, err
}

// column runs a statement that returns numbers.
func (c *core) column(ctx context.Context, query string, args ...any) (all []int64, err error) {
	err = c.statement(ctx, func(ctx context.Context, db querier) error {
		all = nil
		return eachRow(ctx, db, func(scan func(...any) error) error {
			var n int64
			err := scan(&n)
			all = append(all, n)
			return err
		}, query, c.cfg.Driver.Args(args))
	})
	return all, err
}

// each runs a query, bounded, and calls f for each row.
func (c *core) each(ctx context.Context, f func(scan func(...any) error) error, query string, args ...any) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.RequestTimeout)
	defer cancel()
	return c.failed(eachRow(ctx, c.db, f, query, c.cfg.Driver.Args(args)))
}

func eachRow(ctx context.Context, db querier, f func(scan func(...any) error) error, query string, args []any) error {
	rows, err := db.QueryContext(mysqltx.WithProtocol(ctx, mysqltx.AsText), query, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := f(rows.Scan); err != nil {
			return err
		}
	}
	return rows.Err()
}

// change runs f and begins another generation, in a transaction that is alone.
// It does no harm when it is run twice.
func (c *core) change(ctx context.Context, f func(exec executing) error) error {
	return c.again(func() error {
		return c.inTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
			exec := func(text string, args ...any) error {
				query, args := c.dialect.bind(text, args)
				_, err := mysqltx.Exec(ctx, tx, query, c.cfg.Driver.Args(args)...)
				return err
			}
			if err := c.dialect.newGeneration(exec); err != nil {
				return err
			}
			return f(exec)
		})
	})
}

// inTx runs f in a transaction of its own, bounded, and commits.
func (c *core) inTx(ctx context.Context, f func(ctx context.Context, tx *sql.Tx) error) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.RequestTimeout)
	defer cancel()
	tx, ended, err := c.dialect.beginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return err
	}
	defer ended()
	if limit := c.dialect.limitIdleTime(); limit != "" {
		_, err = tx.ExecContext(ctx, limit, c.cfg.Driver.Args(nil)...)
	}
	if err == nil {
		err = f(ctx, tx)
	}
	// Drivers may ignore the context while they wait for the reply to COMMIT or ROLLBACK.
	if err != nil {
		_ = await.Error(ctx, 0, tx.Rollback)
		return c.failed(err)
	}
	return await.Error(ctx, 0, tx.Commit)
}

// failed has the next operation verify the tables if err suggests that they changed.
func (c *core) failed(err error) error {
	if errors.Is(err, errStateRow) || c.cfg.Driver.Code(err) != "" && !c.rolledBack(err) {
		c.verified.Store(false)
	}
	return err
}
