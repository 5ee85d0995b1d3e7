// Package mysqlsql holds the SQL and the migrations of gormstore for MySQL and MariaDB.
package mysqlsql

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// mysqlNow is the server's clock in microseconds of Unix time. No time zone of a
// session, and nothing that the driver is told, shifts it. Within a statement it
// stands still, and it is the same in all parts of one.
const mysqlNow = `TIMESTAMPDIFF(MICROSECOND,'1970-01-01',UTC_TIMESTAMP(6))`

// mysql is the dialect of MySQL 8 and MariaDB 10.6, or later. Names are bytes in
// the tables, and are given as bytes, so that no character set of a connection
// changes one.
type mysql struct {
	published, received, instances, chunks, locks, migrated string // table names, quoted
	schema, prefix                                          string
	names                                                   *strings.Replacer

	server           atomic.Pointer[mysqlServer] // nil: not asked yet
	hasInTransaction atomic.Pointer[bool]        // nil: not asked yet; see inTransaction
	foundRows        atomic.Pointer[bool]        // nil: not tried yet; see countsExactly
}

// New returns the dialect for the given tables.
func New(cfg dialect.Settings) dialect.Dialect {
	schema := ""
	if cfg.Schema != "" {
		schema = "`" + cfg.Schema + "`."
	}
	quoted := func(name string) string { return schema + "`" + cfg.Prefix + name + "`" }
	return &mysql{
		published: quoted("published"),
		received:  quoted("received"),
		instances: quoted("instances"),
		chunks:    quoted("chunks"),
		locks:     quoted("lock"),
		migrated:  quoted("migrations"),
		schema:    cfg.Schema,
		prefix:    cfg.Prefix,
		names:     strings.NewReplacer("{schema}", schema, "{prefix}", cfg.Prefix),
	}
}

func (d *mysql) Name() string { return "mysql" }

func (d *mysql) Capabilities() dialect.Capabilities {
	return dialect.Capabilities{Autocommit: true, CommitIgnoresContext: true, ForcesIndexes: true}
}

func (d *mysql) table(b storage.Box) string {
	if b == storage.Inbox {
		return d.received
	}
	return d.published
}

// TxOptions: REPEATABLE READ, the default, locks gaps between rows, so that
// inserts wait for looks, and would not see what others have committed meanwhile.
func (d *mysql) TxOptions() *sql.TxOptions { return &sql.TxOptions{Isolation: sql.LevelReadCommitted} }

func (d *mysql) MaxTx(conns int) int { return dialect.TxLimit(conns) }

func (d *mysql) WriteLock() dialect.Query { return dialect.Query{} }

func (d *mysql) BeginGuard() dialect.Query { return dialect.SQL("SAVEPOINT cap_inbox") }

func (d *mysql) CheckGuard() dialect.Query { return dialect.SQL("RELEASE SAVEPOINT cap_inbox") }

// CheckTx leaves the check to inTransaction where the server supports that. Other
// servers are asked for something that they refuse in a transaction.
func (d *mysql) CheckTx(ctx context.Context, tx storage.Execer) error {
	if d.hasInTransaction.Load() == nil {
		_, err := tx.ExecContext(ctx, "DO @@in_transaction")
		if number, _, _ := mysqlError(err); err != nil && number != mysqlUnknownVariable {
			return err
		}
		d.hasInTransaction.Store(new(err == nil))
	}
	if *d.hasInTransaction.Load() {
		return nil
	}
	_, err := tx.ExecContext(ctx, "SET TRANSACTION READ WRITE")
	if err == nil {
		return fmt.Errorf("%w: the server has ended it, for a deadlock perhaps", storage.ErrTxDone)
	}
	if number, _, _ := mysqlError(err); number == mysqlInTransaction {
		return nil
	}
	return err
}

// inTransaction is an expression of the given value that fails outside a
// transaction. The server ends a transaction by itself for a deadlock; a caller
// who goes on regardless would commit what follows piece by piece. Only MariaDB
// can tell; see probe.
func (d *mysql) inTransaction(value string) string {
	if has := d.hasInTransaction.Load(); has == nil || !*has {
		return value
	}
	return "IF(@@in_transaction, " + value + ", ~0 + 1)"
}
