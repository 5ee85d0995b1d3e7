package gormstore

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/pool/connlimit"
	"github.com/capbus/gocap/internal/util/await"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// busyBudget limits the retries after transient errors.
const busyBudget = 5 * time.Second

// inTx runs f in a transaction and retries transient errors, so f must reset its state
// on each call.
func (s *Store) inTx(ctx context.Context, f func(ctx context.Context, tx dialect.Conn) error) error {
	return s.retryTransient(ctx, func() error {
		err := s.once(ctx, f)
		return s.retrySlowPath(ctx, err, f)
	})
}

// retrySlowPath runs f again on the slow path if err requests that.
func (s *Store) retrySlowPath(ctx context.Context, err error, f func(ctx context.Context, tx dialect.Conn) error) error {
	if again := (*dialect.SlowPathError)(nil); errors.As(err, &again) {
		return s.once(ctx, func(ctx context.Context, tx dialect.Conn) error { return f(ctx, &dialect.SlowPathTx{Conn: tx}) })
	}
	return err
}

// inOne runs f atomically, and retries transient errors. If f is a single statement, it uses autocommit where possible. That
// saves two round trips, and a frozen process holds no row locks.
//
// It avoids a serializable autocommit. What such a statement reads conflicts with each open transaction that publishes, so
// a worker's probes and outcomes would abort many of the application's. The store's own transactions are READ COMMITTED.
func (s *Store) inOne(ctx context.Context, single bool, f func(ctx context.Context, tx dialect.Conn) error) error {
	if d, ok := s.d.(dialect.IsolationReader); ok && d.AutocommitIsSerializable() {
		return s.inTx(ctx, f)
	}
	if !single || !s.caps.Autocommit || !s.caps.Returning {
		return s.inTx(ctx, f)
	}
	return s.retryTransient(ctx, func() error { return s.retrySlowPath(ctx, f(ctx, s.own), f) })
}

func (s *Store) once(ctx context.Context, f func(ctx context.Context, tx dialect.Conn) error) error {
	tx, err := s.beginTx(ctx)
	if err != nil {
		return err
	}
	open := true
	defer func() {
		if open {
			_ = s.rollback(ctx, tx)
		}
	}()
	// A frozen process cannot roll back at its deadline, so the server has to.
	if deadline, ok := ctx.Deadline(); ok {
		if _, err := s.d.LimitIdleTime(time.Until(deadline)).Affected(ctx, tx); err != nil {
			return err
		}
	}
	if err := f(ctx, tx); err != nil {
		return err
	}
	open = false
	return s.commit(ctx, tx)
}

const (
	// rollbackTimeout bounds a ROLLBACK where the driver does not.
	rollbackTimeout = 5 * time.Second
	// endGrace is how long the end of a transaction may take once its context has
	// ended, a little more than a pool takes that gives up by itself.
	endGrace = 2 * time.Second
)

// commit stops waiting for the reply soon after ctx ends.
func (s *Store) commit(ctx context.Context, tx gorm.TxCommitter) error {
	return s.unlessCancelled(ctx, s.end(ctx, tx.Commit))
}

func (s *Store) rollback(ctx context.Context, tx gorm.TxCommitter) error {
	if s.caps.CommitIgnoresContext {
		bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), rollbackTimeout)
		defer cancel()
		ctx = bounded
	}
	return s.end(ctx, tx.Rollback)
}

// end waits for f, which ends a transaction. Without a reply, f keeps its connection
// until the network times out.
func (s *Store) end(ctx context.Context, f func() error) error {
	if !s.caps.CommitIgnoresContext {
		return f()
	}
	return awaitReply(ctx, endGrace, f)
}

// awaitReply runs f and waits for it until grace has passed after the end of ctx.
func awaitReply(ctx context.Context, grace time.Duration, f func() error) error {
	var err error
	if !await.Done(ctx, grace, func() { err = f() }) {
		return fmt.Errorf("no reply from the database: %w", context.Cause(ctx))
	}
	return err
}

// recoverable runs a statement so that a data error does not abort the transaction.
// Only the slow path pays for a savepoint.
func (s *Store) recoverable(ctx context.Context, tx dialect.Conn, f func() error) error {
	if !s.caps.ErrorAbortsTx {
		return f()
	}
	if !dialect.IsSlowPath(tx) {
		err := f()
		if err != nil && s.d.IsBadData(err) {
			return &dialect.SlowPathError{Reason: err.Error()}
		}
		return err
	}
	if _, err := tx.ExecContext(ctx, `SAVEPOINT cap_part`); err != nil {
		return err
	}
	err := f()
	if err != nil {
		if _, undo := tx.ExecContext(ctx, `ROLLBACK TO SAVEPOINT cap_part`); undo != nil {
			return errors.Join(err, undo)
		}
	}
	_, release := tx.ExecContext(ctx, `RELEASE SAVEPOINT cap_part`)
	return errors.Join(err, release)
}

// retryTransient waits until the bus may use another connection, and then repeats f while it fails with a transient error. f
// must use one connection at a time.
func (s *Store) retryTransient(ctx context.Context, f func() error) error {
	return s.unlessCancelled(ctx, s.limited(ctx, func() error { return s.retryBusy(ctx, f) }))
}

// retryNested does the same for an f that calls retryTransient itself. The context of f does not wait for a connection
// again, because f has its turn already.
func (s *Store) retryNested(ctx context.Context, f func(ctx context.Context) error) error {
	return s.retryTransient(ctx, func() error { return f(connlimit.Exempt(ctx)) })
}

// limited runs f when the bus of ctx, if any, may use another connection.
func (s *Store) limited(ctx context.Context, f func() error) error {
	if s.caps.Embedded {
		return f()
	}
	return connlimit.Do(ctx, func() error { return s.slots().InEngine(f) })
}

// retryBusy repeats f while it finds the database busy, with growing random
// waits, for at most busyBudget.
func (s *Store) retryBusy(ctx context.Context, f func() error) error {
	start := time.Now()
	for wait := time.Millisecond; ; wait = min(2*wait, 100*time.Millisecond) {
		err := f()
		if err == nil || !s.d.IsTransient(err) || time.Since(start) > busyBudget {
			return err
		}
		t := time.NewTimer(wait/2 + rand.N(wait)) //nolint:gosec // jitter
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return errors.Join(ctx.Err(), err)
		}
	}
}

// execOne runs a statement by itself, and returns how many rows it changed.
func (s *Store) execOne(ctx context.Context, q dialect.Query) (n int64, err error) {
	f := func(ctx context.Context, tx dialect.Conn) (err error) {
		n, err = q.Affected(ctx, tx)
		return err
	}
	if s.caps.Autocommit {
		err = s.retryTransient(ctx, func() error { return f(ctx, s.own) })
	} else {
		err = s.inTx(ctx, f)
	}
	return n, err
}

// cancelGrace lets a call that honours its context return its own error.
const cancelGrace = 100 * time.Millisecond

// promptly runs f and stops waiting for it soon after ctx ends. On a silent server
// lib/pq ignores the context, and so does a rollback with other drivers; f then
// ends when its connection does.
func promptly(ctx context.Context, f func() error) error { return awaitReply(ctx, cancelGrace, f) }
