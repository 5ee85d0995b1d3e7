package ctxpool

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
)

// read is a query on its way to the real driver.
type read struct {
	text string
	stmt *sql.Stmt // its real statement, or nil
	// prepares means that it is prepared for this call if it has none; see mysqltx.Protocol.
	prepares bool
}

// bounder is a transaction whose end interrupts its own calls, but not those of its prepared statements.
type bounder interface {
	Bound(ctx context.Context) context.Context
}

// readOf takes the statement with which the query is run, or nil.
func (c *conn) readOf(ctx context.Context, text string, s *stmt) read {
	r := read{text: text}
	isWanted := s != nil || mysqltx.ProtocolOf(ctx) == mysqltx.Prepared
	r.prepares = c.backend.Syntax == sqlkind.MySQL && isWanted && sqlkind.ReturnsData(text)
	if s != nil && s.tx == c.tx {
		r.stmt = s.real
	}
	return r
}

// run begins the query. The caller calls done once the rows are closed, also after an error.
func (r read) run(ctx context.Context, on any, args []any) (_ *sql.Rows, done func(), err error) {
	done = func() {}
	if tx, ok := on.(bounder); ok {
		ctx = tx.Bound(ctx)
	}
	prepared := r.stmt
	if runner, ok := on.(Runner); ok && prepared == nil && r.prepares {
		prepared, err = runner.PrepareContext(ctx, r.text)
		switch {
		case err == nil:
			done = func() { _ = prepared.Close() } // the next statement reports a broken connection
		case !mysqltx.RefusesToPrepare(err) && !errors.Is(err, errors.ErrUnsupported):
			return nil, done, err
		}
	}
	var rows *sql.Rows
	querier, canQuery := on.(txsession.Querier)
	switch {
	case prepared != nil:
		rows, err = prepared.QueryContext(ctx, args...)
	case canQuery:
		rows, err = querier.QueryContext(ctx, r.text, args...)
	default:
		err = fmt.Errorf("gocap: the context's transaction is a %T, which has no QueryContext", on)
	}
	return rows, done, err
}
