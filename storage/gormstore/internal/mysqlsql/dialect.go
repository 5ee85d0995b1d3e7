// Package mysqlsql holds the SQL and the migrations of gormstore for MySQL and MariaDB.
package mysqlsql

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// mysqlNow is the server's clock in Unix microseconds. It is independent of time
// zones, and constant within a statement.
const mysqlNow = `TIMESTAMPDIFF(MICROSECOND,'1970-01-01',UTC_TIMESTAMP(6))`

// mysql is the dialect of MySQL and MariaDB. Names are stored and bound as bytes, so
// that no character set changes them.
//
// The generated columns free_owner, open_key and held emulate partial indexes: they
// are NULL in rows that the index should exclude. They are STORED because indexes on
// virtual columns have had bugs in both servers. The size column avoids LENGTH(body),
// which reads the body's pages.
type mysql struct {
	schema, prefix string // as configured
	allowLoss      bool

	prober mysqltx.Prober

	tables    atomic.Pointer[dialect.Tables]
	server    atomic.Pointer[mysqlServer] // nil: not asked yet
	foundRows atomic.Pointer[bool]        // nil: not tried yet; see countsExactly
}

// New returns the dialect for the given tables.
func New(cfg dialect.Settings) dialect.Dialect {
	d := &mysql{schema: cfg.Schema, prefix: cfg.Prefix, allowLoss: cfg.AllowLoss}
	d.useDatabase(cmp.Or(cfg.Schema, cfg.Database), cfg.Schema != "")
	return d
}

func (d *mysql) Name() string { return "mysql" }

func (d *mysql) Capabilities() dialect.Capabilities {
	return dialect.Capabilities{
		Autocommit: true, CommitIgnoresContext: true, ForcesIndexes: true, LocksGaps: true, MayLoseCommits: true, IdleLimitPerSession: true,
	}
}

func (d *mysql) table(b storage.Box) string {
	if b == storage.Inbox {
		return d.Tables().Received
	}
	return d.Tables().Published
}

// TxOptions avoids REPEATABLE READ, whose gap locks block inserts and whose snapshot
// hides instances that have just joined.
func (d *mysql) TxOptions() *sql.TxOptions { return &sql.TxOptions{Isolation: sql.LevelReadCommitted} }

// DefaultIsolation keeps the one level that is stricter than the factory default.
//
// A default that somebody has changed is a rule of the application. The factory's REPEATABLE READ does
// not show that an application wants that level, and its gap locks make handlers deadlock.
func (d *mysql) DefaultIsolation() sql.IsolationLevel {
	if s := d.server.Load(); s != nil && s.serializable {
		return sql.LevelSerializable
	}
	return sql.LevelReadCommitted
}

func (d *mysql) MaxTx(conns int) int { return dialect.TxLimit(conns) }

// LimitIdleTime is empty: the settings of MySQL and MariaDB apply to the whole session.
func (d *mysql) LimitIdleTime(time.Duration) dialect.Query { return dialect.Query{} }

func (d *mysql) WriteLock() dialect.Query { return dialect.Query{} }

var _ dialect.TxProber = (*mysql)(nil)

// Prober implements dialect.TxProber.
func (d *mysql) Prober() *mysqltx.Prober { return &d.prober }

// CheckTx leaves the check to inTransaction where the server supports that. Other
// servers are probed.
func (d *mysql) CheckTx(ctx context.Context, tx storage.Execer) error {
	if err := d.prober.LearnServer(ctx, tx); err != nil {
		return err
	}
	check := d.prober.Probe
	if d.prober.IsMariaDB() {
		check = d.prober.CheckWithoutAutocommit
	}
	err := check(ctx, tx)
	if errors.Is(err, mysqltx.ErrEndedByServer) {
		return fmt.Errorf("%w: %w", storage.ErrTxDone, err)
	}
	return err
}

// inTransaction wraps value in an expression that overflows outside a transaction, in
// every sql_mode. That stops a publish after an ignored deadlock, without a round
// trip. Only MariaDB supports it; see CheckTx.
func (d *mysql) inTransaction(value string) string {
	if !d.prober.IsMariaDB() {
		return value
	}
	return "IF(@@in_transaction, " + value + ", ~0 + 1)"
}

func (d *mysql) Clock() dialect.Query { return dialect.SQL("SELECT " + mysqlNow) }
