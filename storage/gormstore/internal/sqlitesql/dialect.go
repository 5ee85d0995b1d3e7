// Package sqlitesql holds the SQL and the migrations of gormstore for SQLite.
package sqlitesql

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// sqliteNow is the host's clock in microseconds of Unix time, as SQLite knows
// it: to the millisecond. Every moment in our tables comes from this one
// expression. Within a statement it is constant.
const sqliteNow = `(CAST((julianday('now')-2440587.5)*86400000.0+0.5 AS INTEGER)*1000)`

// sqlite is the dialect of SQLite 3.35 or later. It allows 32,766 parameters
// and 500 terms of a compound SELECT in a statement; the time to parse one grows
// with the square of its terms.
type sqlite struct {
	published, received, instances, locks, migrated string // table names, quoted
	names                                           *strings.Replacer

	lazySync        atomic.Bool // a commit does not wait for the disk
	failsWhenLocked atomic.Bool // see inspectLocking
	lockingKnown    atomic.Bool
}

// New returns the dialect for the given tables.
func New(cfg dialect.Settings) (dialect.Dialect, error) {
	if cfg.Schema != "" {
		return nil, errors.New("gormstore: Config.Schema: SQLite has no schemas; leave it empty")
	}
	quoted := func(name string) string { return `"` + cfg.Prefix + name + `"` }
	return &sqlite{
		published: quoted("published"),
		received:  quoted("received"),
		instances: quoted("instances"),
		locks:     quoted("lock"),
		migrated:  quoted("migrations"),
		names:     strings.NewReplacer("{prefix}", cfg.Prefix),
	}, nil
}

func (d *sqlite) Name() string { return "sqlite" }

func (d *sqlite) Capabilities() dialect.Capabilities {
	return dialect.Capabilities{Returning: true, CancelAbortsTx: true, CacheStatements: true, Embedded: true, MayLoseCommits: true}
}

func (d *sqlite) table(b storage.Box) string {
	if b == storage.Inbox {
		return d.received
	}
	return d.published
}

func (d *sqlite) TxOptions() *sql.TxOptions { return nil }

func (d *sqlite) DefaultIsolation() sql.IsolationLevel { return sql.LevelSerializable }

// MaxTx: SQLite has one writer.
func (d *sqlite) MaxTx(int) int { return 1 }

func (d *sqlite) MaxBytes() int { return 0 }

func (d *sqlite) LearnLimit(context.Context, storage.Execer, []*storage.Record) error { return nil }

func (d *sqlite) SizeHint() string { return "" }

func (d *sqlite) LimitIdleTime(time.Duration) dialect.Query { return dialect.Query{} }

// WriteLock takes the write lock even in a deferred transaction, which would otherwise
// fail if another writer committed after its first read.
func (d *sqlite) WriteLock() dialect.Query {
	return dialect.SQL(`DELETE FROM ` + d.instances + ` WHERE number < 0`)
}

func (d *sqlite) CheckTx(ctx context.Context, tx storage.Execer) error {
	return txsession.SQLite{}.Check(ctx, tx)
}

// paddedArgs repeats the last id until the list is as long as padded says.
func paddedArgs(list []storage.ID) []any {
	args := dialect.IDArgs(list)
	for n := dialect.Padded(len(list), dialect.MaxRows); len(args) < n; {
		args = append(args, list[len(list)-1][:])
	}
	return args
}

// inPowersOfTwo splits list so that few distinct statements need preparing. Parts are
// short, because parsing time is quadratic.
func inPowersOfTwo[T any](list []T, f func(part []T) error) error {
	const limit = 32
	for n := limit; len(list) > 0; {
		for n > len(list) {
			n /= 2
		}
		if err := f(list[:n]); err != nil {
			return err
		}
		list = list[n:]
	}
	return nil
}
