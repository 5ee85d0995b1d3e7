package sqlite

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/storage/internal/txend"
)

// driverConn is what database/sql finds in a connection of the driver. To pass
// on less would change how it uses the connection: without SessionResetter and
// Validator, for one, it would drop the connection after a cancelled transaction.
type driverConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
	driver.Pinger
	driver.SessionResetter
	driver.Validator
}

// conn rejects statements in a transaction that SQLite has rolled back, as it does
// after an interrupted write or a full disk. database/sql does not notice that, and
// would run them in autocommit mode. Ignoring cancellation instead would not cover
// full disks or RAISE(ROLLBACK).
//
// The check runs only before a statement that follows an error. database/sql makes one
// call on a connection at a time.
type conn struct {
	driverConn

	begin     string
	stmtCache stmtCache

	inTx   bool
	opaque bool            // a statement of the transaction may have ended it without an error
	doubt  error           // of a statement of the transaction, after which it may be over
	ended  error           // the answer of a transaction that is over; nil while it is not
	lent   bool            // Unwrap was called: what is done there is not seen
	end    *txend.Notifier // nil: there is no listener
}

// Unwrap returns the connection of the driver, for what database/sql does not
// know, such as backups.
func (c *conn) Unwrap() driver.Conn {
	c.lent = true
	return c.driverConn
}

// Close implements driver.Conn.
func (c *conn) Close() error {
	defer c.notifyEnd(true)
	return errors.Join(c.stmtCache.close(), c.driverConn.Close())
}

// PrepareContext implements driver.ConnPrepareContext.
func (c *conn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	if err := c.check(ctx); err != nil {
		return nil, err
	}
	inner, err := c.driverConn.PrepareContext(ctx, query)
	if err != nil {
		return nil, c.failed(err)
	}
	s, ok := inner.(driverStmt)
	if !ok {
		return nil, errors.Join(errKind(inner), inner.Close())
	}
	return &stmt{s, c, kindOf(query) == other}, nil
}

// ExecContext implements driver.ExecerContext.
func (c *conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (res driver.Result, err error) {
	if err := c.check(ctx); err != nil {
		return nil, err
	}
	if query == probe { // which gormstore asks with as well; it does no harm
		if c.inTx && !c.opaque && !c.lent {
			return nil, errInTx
		}
		return c.driverConn.ExecContext(ctx, query, args)
	}
	c.offerNotifier(ctx)
	s, err := c.cachedStmt(ctx, query)
	switch {
	case err != nil:
	case s != nil:
		res, err = s.ExecContext(ctx, args)
	default:
		c.sees(query)
		res, err = c.driverConn.ExecContext(ctx, query, args)
	}
	if err != nil {
		return nil, c.failed(err)
	}
	return res, nil
}

// QueryContext implements driver.QueryerContext.
func (c *conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if err := c.check(ctx); err != nil {
		return nil, err
	}
	s, err := c.cachedStmt(ctx, query)
	switch {
	case err != nil:
		return nil, c.failed(err)
	case s != nil:
		return c.cachedRows(ctx, s, args)
	}
	c.sees(query)
	return c.rows(c.driverConn.QueryContext(ctx, query, args))
}

// sees notes whether a text could end the transaction.
func (c *conn) sees(text string) { c.opaque = c.opaque || c.inTx && kindOf(text) == other }

// failed remembers that the transaction may be over.
func (c *conn) failed(err error) error {
	if c.inTx && c.doubt == nil {
		c.doubt = err
	}
	return err
}

func (c *conn) rows(inner driver.Rows, err error) (driver.Rows, error) {
	if err != nil {
		return nil, c.failed(err)
	}
	if r, ok := inner.(driverRows); ok && c.inTx {
		return &rows{r, c}, nil
	}
	return inner, nil
}

// probe fails in a transaction, without harm to it, and succeeds outside of one. It
// is the text that gormstore asks with.
const probe = "BEGIN DEFERRED"

// Primary result codes of SQLite.
const (
	codeError = 1 // SQLITE_ERROR
	codeBusy  = 5 // SQLITE_BUSY
)

// hasCode reports whether err has the primary result code.
func hasCode(err error, code int) bool {
	found, ok := dberror.SQLite(err)
	return ok && found == code
}

// isGeneric recognizes SQLITE_ERROR: the reply to a begin inside a transaction, and
// to a rollback outside of one.
func isGeneric(err error) bool { return hasCode(err, codeError) }

// errInTx is SQLite's answer to a begin inside a transaction, where it need not
// be asked.
var errInTx = inTxError{}

type inTxError struct{}

func (inTxError) Error() string { return "sqlite: cannot start a transaction within a transaction" }

// Code is SQLITE_ERROR.
func (inTxError) Code() int { return codeError }

// check is called before a statement.
func (c *conn) check(ctx context.Context) error {
	if c.doubt == nil {
		return c.ended
	}
	ctx = context.WithoutCancel(ctx)
	_, err := c.driverConn.ExecContext(ctx, probe, nil)
	if err != nil {
		if isGeneric(err) {
			c.doubt = nil
			return nil
		}
		// Rows that are open keep an interrupt alive: ask again the next time.
		return fmt.Errorf("sqlite: transaction state unknown after %q: %w", c.doubt.Error(), err)
	}
	// The error is not wrapped: of the end of a short context, for one, it must
	// not be said again.
	c.ended = fmt.Errorf("sqlite: the database has ended the transaction after %q: %w", c.doubt.Error(), sql.ErrTxDone)
	c.doubt = nil
	if _, err := c.driverConn.ExecContext(ctx, "ROLLBACK", nil); err != nil {
		return errors.Join(c.ended, err)
	}
	return c.ended
}

func errKind(s driver.Stmt) error {
	return fmt.Errorf("sqlite: unsupported driver statement %T", s)
}

// driverStmt is what database/sql finds in a statement of the driver.
type driverStmt interface {
	driver.Stmt
	driver.StmtExecContext
	driver.StmtQueryContext
}

// stmt is a prepared statement of a conn.
type stmt struct {
	driverStmt

	c      *conn
	opaque bool
}

// ExecContext implements driver.StmtExecContext.
func (s *stmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	if err := s.c.check(ctx); err != nil {
		return nil, err
	}
	s.c.opaque = s.c.opaque || s.opaque
	res, err := s.driverStmt.ExecContext(ctx, args)
	if err != nil {
		return nil, s.c.failed(err)
	}
	return res, nil
}

// QueryContext implements driver.StmtQueryContext.
func (s *stmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	if err := s.c.check(ctx); err != nil {
		return nil, err
	}
	s.c.opaque = s.c.opaque || s.opaque
	return s.c.rows(s.driverStmt.QueryContext(ctx, args))
}

// driverRows is what database/sql finds in rows of the driver.
type driverRows interface {
	driver.RowsColumnScanner
	driver.RowsColumnTypeDatabaseTypeName
	driver.RowsColumnTypeLength
	driver.RowsColumnTypeNullable
	driver.RowsColumnTypePrecisionScale
	driver.RowsColumnTypeScanType
}

// rows are those of a statement in a transaction.
type rows struct {
	driverRows

	c *conn
}

// Next implements driver.Rows.
func (r *rows) Next(dest []driver.Value) error { return r.stepped(r.driverRows.Next(dest)) }

// NextRow implements driver.RowsColumnScanner. database/sql calls it instead of Next.
func (r *rows) NextRow() error { return r.stepped(r.driverRows.NextRow()) }

// stepped passes the failure of a step on to the connection, and returns err.
func (r *rows) stepped(err error) error {
	if err != nil && !errors.Is(err, io.EOF) {
		return r.c.failed(err)
	}
	return err
}
