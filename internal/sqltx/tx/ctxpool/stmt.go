package ctxpool

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"

	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
)

// stmt runs as its text, because each call may belong to another transaction. Only in the transaction in
// which it was prepared does it use the real statement, which the COPY of lib/pq needs. Elsewhere, a MySQL
// query is prepared for each call.
type stmt struct {
	conn  *conn
	query string
	tx    *transaction // of real
	real  *sql.Stmt    // nil outside a transaction, and for a text in checkedQueries
}

// PrepareContext implements driver.ConnPrepareContext. It reports the errors of the real driver, unless that
// has accepted the text before.
func (c *conn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	s := &stmt{conn: c, query: query, tx: c.tx}
	if ctxtx.ReadsInOnce(ctx, c.backend.Syntax, query) { // on SQLite, preparing would wait for the tracker's transaction
		return s, nil
	}
	prepare := func(ctx context.Context, on Runner) error {
		prepared, err := on.PrepareContext(ctx, query)
		switch {
		case errors.Is(err, errors.ErrUnsupported):
			return nil
		case err == nil && s.tx == nil:
			c.backend.checked.add(query)
			return prepared.Close() //nolint:sqlclosecheck // otherwise stmt.Close does
		}
		s.real = prepared
		return err
	}
	scope, err := c.target(ctx, "")
	_, plain := c.backend.Pool.(*sql.DB)
	needsReal := c.tx != nil && c.backend.Syntax == sqlkind.MySQL && sqlkind.ReturnsData(query) // each call would prepare it
	switch {
	case err != nil, c.backend.checked.has(query) && !needsReal:
	case scope != nil:
		if on, ok := scope.Conn.(Runner); ok {
			err = scope.Run(ctx, func(ctx context.Context, _ *txsession.Session) error { return prepare(ctx, on) })
		}
	case plain || c.tx != nil || c.pinned != nil:
		err = c.direct(ctx, query, func(on Runner) error { return prepare(ctx, on) })
	default:
		err = prepare(ctx, c.backend.Pool)
	}
	return s, final(err)
}

// ExecContext implements driver.StmtExecContext.
func (s *stmt) ExecContext(ctx context.Context, named []driver.NamedValue) (driver.Result, error) {
	if s.real == nil || s.tx != s.conn.tx {
		return s.conn.ExecContext(ctx, s.query, named)
	}
	return s.conn.exec(ctx, s.query, named, func(ctx context.Context, _ execer, args []any) (sql.Result, error) {
		return s.real.ExecContext(ctx, args...)
	})
}

// QueryContext implements driver.StmtQueryContext.
func (s *stmt) QueryContext(ctx context.Context, named []driver.NamedValue) (driver.Rows, error) {
	return s.conn.query(ctx, s.conn.readOf(ctx, s.query, s), named)
}

// Close implements driver.Stmt.
func (s *stmt) Close() error {
	if s.real == nil {
		return nil
	}
	return final(s.tx.scope.Exclusive(context.WithoutCancel(s.tx.ctx), func(*txsession.Session) error { return s.real.Close() }))
}

// NumInput leaves the check to the real driver.
func (*stmt) NumInput() int { return -1 }

// Exec implements driver.Stmt; database/sql calls ExecContext instead.
func (*stmt) Exec([]driver.Value) (driver.Result, error) { return nil, errors.ErrUnsupported }

// Query implements driver.Stmt; database/sql calls QueryContext instead.
func (*stmt) Query([]driver.Value) (driver.Rows, error) { return nil, errors.ErrUnsupported }
