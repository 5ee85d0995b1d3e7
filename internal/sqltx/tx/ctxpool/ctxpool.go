// Package ctxpool is a database/sql driver without connections of its own. It runs each statement in the
// transaction of its context, or else on a real pool.
package ctxpool

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"hash/maphash"

	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
)

// Runner is a real pool, connection or transaction.
type Runner interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	PrepareContext(ctx context.Context, query string) (*sql.Stmt, error)
}

// Tx is a real transaction.
type Tx interface {
	Runner
	driver.Tx
}

// Conn is a real connection.
type Conn interface {
	Runner
	BeginTx(ctx context.Context, opts *sql.TxOptions) (*sql.Tx, error)
	Close() error
}

// Pinner is a pool that chooses the connection for each statement.
type Pinner interface {
	// Pin returns the connection for a statement and those after it. It returns nil if the statement
	// leaves no state in a connection, and should run on the pool.
	Pin(ctx context.Context, query string) (Conn, error)
}

// Backend is the real pool.
type Backend struct {
	// Pool supports DB.Conn if it is a *sql.DB or a Pinner.
	Pool  Runner
	Begin func(ctx context.Context, opts *sql.TxOptions) (Tx, error)
	// Syntax is that of the database.
	Syntax sqlkind.Syntax
	// BeforeBegin, if set, runs before a transaction takes a connection from Pool.
	BeforeBegin func(ctx context.Context) error
	// Bind is that of txsession.FromContext.
	Bind func(tx any) (txsession.Scope, error)
	// Scanner returns how the real driver scans a column, for the buffered rows of a transaction from Bind. It
	// returns nil if that driver has only the conversions of database/sql.
	Scanner func(ctx context.Context, column ColumnType) (Scanner, error)
	// MissesRollbacks, if set, reports whether a transaction that has just begun can end without an error.
	MissesRollbacks func(ctx context.Context, tx Tx) (bool, error)
	// Err, if set, is the result of every call.
	Err error

	outer   *sql.DB // the result of Open
	checked *checkedQueries
}

// Open returns a pool that follows the context. Closing it leaves the real one open.
func Open(b Backend) *sql.DB {
	db := sql.OpenDB(connector{&b})
	b.checked = &checkedQueries{seed: maphash.MakeSeed()}
	b.outer = db
	return db
}

// scopeRequest is the argument with which ScopeOf reaches the connection of a *sql.Tx.
type scopeRequest struct {
	scope          txsession.Scope
	withoutContext bool
}

// ScopeOf returns the savepoint or real transaction behind a transaction of a pool from Open. It does no I/O.
// withoutContext reports that tx was begun with a context that had neither a transaction nor cap.NoTx.
func ScopeOf(tx *sql.Tx) (scope txsession.Scope, withoutContext bool, err error) {
	var request scopeRequest
	_, err = tx.Exec("", &request)
	return request.scope, request.withoutContext, err
}

type connector struct{ backend *Backend }

func (c connector) Connect(context.Context) (driver.Conn, error) { return c.Open("") }
func (connector) FollowsContext()                                {}
func (c connector) Driver() driver.Driver                        { return c }

func (c connector) Open(string) (driver.Conn, error) {
	if c.backend.Err != nil {
		return nil, c.backend.Err
	}
	return &conn{backend: c.backend}, nil
}

// final hides driver.ErrBadConn, after which the outer pool would repeat the statement.
func final(err error) error {
	if errors.Is(err, driver.ErrBadConn) {
		return errors.New(err.Error())
	}
	return err
}

func arguments(named []driver.NamedValue) []any {
	args := make([]any, len(named))
	for i, v := range named {
		args[i] = v.Value
		if v.Name != "" {
			args[i] = sql.Named(v.Name, v.Value)
		}
	}
	return args
}
