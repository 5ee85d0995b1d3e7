// Package loan begins transactions on a connection that the caller has taken from the pool, and which returns
// there only when the caller says so.
package loan

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"gorm.io/gorm"
)

// A Loan is a connection that a transaction has to itself.
type Loan struct {
	Conn *sql.Conn
	// GiveBack takes false unless the transaction has ended without an error.
	GiveBack func(sound bool)
}

// PlainPool returns the pool of db, or nil if a wrapper begins its transactions. A wrapper must see each
// transaction and chooses its connection, so it allows no loan.
func PlainPool(db *gorm.DB) *sql.DB {
	plain, _ := BelowStatementCaches(db.Statement.ConnPool).(*sql.DB)
	return plain
}

// BelowStatementCaches returns the pool without gorm's caches of prepared statements. A session can add a second one.
func BelowStatementCaches(pool gorm.ConnPool) gorm.ConnPool {
	if cache, ok := pool.(*gorm.PreparedStmtDB); ok {
		return BelowStatementCaches(cache.ConnPool)
	}
	return pool
}

func borrow(ctx context.Context, pool *sql.DB) (*Loan, error) {
	conn, err := pool.Conn(ctx)
	if err != nil {
		return nil, err
	}
	return &Loan{conn, func(bool) { _ = conn.Close() }}, nil // it fails only if the connection is closed already
}

// withDriver calls f with the driver's connection, unless that is closed.
func (l *Loan) withDriver(f func(driver.Conn)) {
	l.raw(func(conn any) error {
		f(conn.(driver.Conn))
		return nil
	})
}

// discard closes the connection, so that the server rolls its transaction back, and gives it back.
func (l *Loan) discard() {
	l.raw(func(any) error { return driver.ErrBadConn })
	l.GiveBack(false)
}

func (l *Loan) raw(f func(conn any) error) {
	defer func() { _ = recover() }() // Raw panics if database/sql closes the connection at the same moment
	_ = l.Conn.Raw(f)
}

// Begin begins a transaction in the session db, which it changes. The caller passes the result of its end to ended.
// A nil Loan begins it on the pool. After an error, the connection has been given back.
func (l *Loan) Begin(ctx context.Context, db *gorm.DB, options ...*sql.TxOptions) (_ *gorm.DB, ended func(error), err error) {
	if l == nil {
		db = db.Begin(options...)
		return db, func(error) {}, db.Error
	}
	db.Statement.ConnPool = l.Conn
	if db = db.Begin(options...); db.Error != nil {
		l.GiveBack(false)
		return nil, nil, db.Error
	}
	return db, ReturnOnce(ctx, l.GiveBack), nil
}

// ReturnOnce returns the function that gives a connection back when its transaction has ended with a result. The end of
// ctx does that too, because database/sql then rolls back.
func ReturnOnce(ctx context.Context, giveBack func(sound bool)) func(error) {
	stop := context.AfterFunc(ctx, func() { giveBack(false) })
	return func(err error) {
		if stop() {
			giveBack(err == nil)
		}
	}
}
