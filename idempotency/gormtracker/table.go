package gormtracker

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/internal/sqltx/tx/nativetx"
)

const (
	// verifyEvery is the interval at which a lenient database's table is verified, because
	// a failover or a restore may have replaced it.
	verifyEvery = 2 * time.Second
	// spareWait bounds a query on the pool while the caller holds one of its connections.
	spareWait = time.Second
)

// foundTable is what a Tracker has learned about its table.
type foundTable struct {
	qualified atomic.Pointer[dialect]   // set once, unless Config.Schema is given
	verified  atomic.Pointer[time.Time] // nil without Migrate
	differs   atomic.Bool               // from what Migrate has verified

	server atomic.Pointer[server] // nil until it has been inspected
	prober mysqltx.Prober
}

// table returns the statements to run on c. They name the schema, so that a search_path or
// USE of the session cannot hide the keys.
func (t *Tracker) table(ctx context.Context, c gorm.ConnPool) (*dialect, error) {
	if _, inTx := c.(gorm.TxCommitter); !inTx {
		return t.refresh(ctx)
	}
	d := t.known()
	if t.needsRefresh() && (t.found.differs.Load() || t.hasSpareConn()) {
		spare, cancel := context.WithTimeout(ctx, spareWait)
		defer cancel()
		var err error
		if d, err = t.refresh(spare); err != nil && (spare.Err() == nil || t.found.differs.Load()) {
			return nil, err
		}
	}
	if d == t.d || d.shadowed == "" {
		return d, nil
	}
	// Not a query: its open rows would fail a concurrent call in the transaction.
	res, err := c.ExecContext(ctx, d.shadowed, d.name, d.table)
	if err != nil {
		return nil, err
	}
	if n, err := res.RowsAffected(); n == 0 {
		return d, err
	}
	return nil, fmt.Errorf("the transaction's search_path leads to a copy of %s that has been used; "+
		"name the table's schema in Config.Schema, with a tracker for each tenant if they have separate keys", d.table)
}

// known returns the statements without asking the database.
func (t *Tracker) known() *dialect {
	if d := t.found.qualified.Load(); d != nil {
		return d
	}
	return t.d
}

func (t *Tracker) needsRefresh() bool { return t.known().locate != "" || t.needsVerifying() }

func (t *Tracker) needsVerifying() bool {
	last := t.found.verified.Load()
	return t.d.lenient && last != nil && (t.found.differs.Load() || time.Since(*last) >= verifyEvery)
}

func (t *Tracker) hasSpareConn() bool {
	if native := nativetx.Of(t.db); native != nil {
		return !native.Exhausted()
	}
	pool, ok := t.pool.(interface{ Stats() sql.DBStats })
	if !ok {
		return true
	}
	stats := pool.Stats()
	return stats.MaxOpenConnections == 0 || stats.InUse < stats.MaxOpenConnections
}

// refresh resolves and verifies the table if that is due. With an error, it returns the
// statements known so far.
func (t *Tracker) refresh(ctx context.Context) (*dialect, error) {
	ctx = ctxtx.Without(ctx) // its transaction may have a tenant's role and search_path
	d, err := t.resolve(ctx)
	if err != nil || !t.needsVerifying() {
		return d, err
	}
	t.found.verified.Store(new(time.Now())) // first, so that concurrent calls carry on
	columns, err := t.readColumns(ctx, d)
	if err != nil {
		return d, err
	}
	err = d.compare(columns)
	t.found.differs.Store(err != nil)
	return d, err
}

// resolve qualifies the table's name as soon as the pool finds the table.
func (t *Tracker) resolve(ctx context.Context) (*dialect, error) {
	d := t.known()
	if d.locate == "" {
		return d, nil
	}
	var schema sql.NullString
	if err := t.pool.QueryRowContext(mysqltx.WithProtocol(ctx, mysqltx.AsText), d.locate, d.locateArgs...).Scan(&schema); err != nil && !errors.Is(err, sql.ErrNoRows) {
		return d, err
	}
	if !schema.Valid {
		return d, nil
	}
	qualified, err := newDialect(t.db.Name(), Config{TablePrefix: t.cfg.TablePrefix, Schema: schema.String})
	if err == nil {
		qualified.createSchema = ""
		t.found.qualified.CompareAndSwap(nil, qualified)
	}
	return t.known(), err
}
