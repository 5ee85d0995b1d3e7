package sqlite

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/tx/ctxpool"
	"github.com/capbus/gocap/storage/internal/opener"
)

// ErrBusy means that the single write connection was not free within
// Config.BusyTimeout. Its Timeout method returns true.
var ErrBusy error = busyError{}

type busyError struct{}

func (busyError) Error() string { return "the writing connection is in use" }

// WriterBusy identifies the error to package captest, which imports no driver.
func (busyError) WriterBusy() {}

// Timeout is that of net.Error and context.DeadlineExceeded.
func (busyError) Timeout() bool { return true }

var (
	_ gorm.ConnPool       = (*pool)(nil)
	_ gorm.TxBeginner     = (*pool)(nil)
	_ gorm.GetDBConnector = (*pool)(nil)
	_ opener.SplitPool    = (*pool)(nil)
)

// pool is the gorm.ConnPool over a writing connection and some reading ones. The
// store's own polls have connections to themselves: rows that the application
// reads slowly must not hold up messages. A database in memory has one
// connection for all.
type pool struct {
	write, read, poll *sql.DB
	wait              time.Duration // for the writing connection
	turns             turns         // held by who has the writing connection

	closing  sync.Once
	closeErr error
}

// ReadPool implements opener.SplitPool.
func (p *pool) ReadPool() *sql.DB { return p.poll }

// ReadsOn implements opener.SplitPool.
func (p *pool) ReadsOn(db *sql.DB) bool { return db == p.read }

// Pin implements ctxpool.Pinner.
func (p *pool) Pin(ctx context.Context, query string) (ctxpool.Conn, error) {
	if onlyReads(query) {
		return nil, nil
	}
	return p.conn(ctx)
}

// Urgent implements opener.SplitPool.
func (p *pool) Urgent(ctx context.Context) context.Context {
	return context.WithValue(ctx, urgentKey{}, true)
}

// GetDBConn implements gorm.GetDBConnector: db.DB() is the writing pool.
func (p *pool) GetDBConn() (*sql.DB, error) { return p.write, nil }

// closeWait bounds the wait for connections that are in use, because a transaction may never end.
const closeWait = time.Second

// Close closes all pools, once. It waits for the connections that other goroutines still have to give
// back, as after BeginTx, because the caller may move or delete the file next.
func (p *pool) Close() error {
	p.closing.Do(func() {
		p.closeErr = errors.Join(p.poll.Close(), p.read.Close(), p.write.Close())
		for deadline := time.Now().Add(closeWait); p.hasConnections() && time.Now().Before(deadline); {
			time.Sleep(time.Millisecond)
		}
	})
	return p.closeErr
}

func (p *pool) hasConnections() bool {
	return p.write.Stats().OpenConnections+p.read.Stats().OpenConnections+p.poll.Stats().OpenConnections > 0
}

// BeginTx implements gorm.TxBeginner. The waiting is bounded; the transaction's
// life is bounded by ctx alone. One that is to read only gets a reading
// connection, and sees one state of the database throughout.
func (p *pool) BeginTx(ctx context.Context, opts *sql.TxOptions) (*sql.Tx, error) {
	if opts != nil && opts.ReadOnly {
		return p.read.BeginTx(ctx, opts)
	}
	conn, err := p.conn(ctx)
	if err != nil {
		return nil, err
	}
	// Close waits for the transaction, and then gives the connection back.
	tx, err := conn.BeginTx(ctx, opts)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	go conn.Close() //nolint:errcheck // there is nothing to report it to
	return tx, nil
}

// ExecContext implements gorm.ConnPool.
func (p *pool) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	conn, err := p.conn(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close() //nolint:errcheck // it only gives the connection back
	return conn.ExecContext(ctx, query, args...)
}

// QueryContext implements gorm.ConnPool.
func (p *pool) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	if onlyReads(query) {
		return p.read.QueryContext(ctx, query, args...)
	}
	conn, err := p.conn(ctx)
	if err != nil {
		return nil, err
	}
	rows, err := conn.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	// Close waits for the rows to be closed.
	go conn.Close() //nolint:errcheck // as in BeginTx
	return rows, nil
}

// QueryRowContext implements gorm.ConnPool.
func (p *pool) QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row {
	if onlyReads(query) {
		return p.read.QueryRowContext(ctx, query, args...)
	}
	conn, err := p.conn(ctx)
	if err != nil {
		return rowOf(ctx, err)
	}
	row := conn.QueryRowContext(ctx, query, args...)
	go conn.Close() //nolint:errcheck // as in QueryContext
	return row
}

// PrepareContext implements gorm.ConnPool. A statement may come to run in a
// transaction, so it belongs to the writing pool; only the preparing is bounded.
func (p *pool) PrepareContext(ctx context.Context, query string) (*sql.Stmt, error) {
	bounded, cancel := context.WithTimeout(ctx, p.wait)
	defer cancel()
	stmt, err := p.write.PrepareContext(bounded, query) //nolint:sqlclosecheck // the caller does
	if err != nil && bounded.Err() != nil && ctx.Err() == nil {
		return nil, p.busy()
	}
	return stmt, err
}

// writing is the write connection while a caller holds it.
type writing struct {
	*sql.Conn
	turns *turns
}

// Close waits until the connection is not in use any more, and lets the next one
// have it.
func (w writing) Close() error {
	err := w.Conn.Close()
	w.turns.give()
	return err
}

// conn waits for the writing connection.
func (p *pool) conn(ctx context.Context) (writing, error) {
	bounded, cancel := context.WithTimeout(ctx, p.wait)
	defer cancel()
	err := p.turns.take(bounded)
	if err == nil {
		var conn *sql.Conn
		if conn, err = p.write.Conn(bounded); err == nil {
			return writing{conn, &p.turns}, nil
		}
		p.turns.give()
	}
	if bounded.Err() != nil && ctx.Err() == nil {
		err = p.busy()
	}
	return writing{}, err
}

func (p *pool) busy() error {
	return fmt.Errorf("sqlite: %w for more than %v: if the caller holds a transaction, use it, and close any open rows; "+
		"with many concurrent writers, raise Config.BusyTimeout", ErrBusy, p.wait)
}

// onlyReads reports that a statement only reads.
func onlyReads(query string) bool {
	const word = "SELECT"
	query = strings.TrimLeft(query, " \t\r\n")
	return len(query) > len(word) && strings.EqualFold(query[:len(word)], word) &&
		strings.IndexByte(" \t\r\n*('\"`", query[len(word)]) >= 0
}

// rowOf makes a row that returns err. Only a *sql.DB can make one.
func rowOf(ctx context.Context, err error) *sql.Row {
	db := sql.OpenDB(failing{err})
	defer db.Close() //nolint:errcheck // it has no connection
	return db.QueryRowContext(ctx, "")
}

// failing is a connector that never connects.
type failing struct{ err error }

func (f failing) Connect(context.Context) (driver.Conn, error) { return nil, f.err }

func (f failing) Driver() driver.Driver { return nil }
