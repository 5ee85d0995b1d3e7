package pgxstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/capbus/gocap/storage"
)

// staleWithin is how soon a connection that was closed in the pool fails. A later failure may be the
// statement's doing, as when a proxy cuts it off.
const staleWithin = time.Second

// begin sends BEGIN by itself, unless it has been sent. It fails if the transaction is unusable.
func (t *transaction) begin(ctx context.Context) error {
	if err := t.usable(); err != nil || t.inner != nil {
		return err
	}
	if err := ctx.Err(); err != nil { // pgx would close the connection
		return err
	}
	inner, err := t.raw.BeginTx(ctx, t.options)
	if err != nil {
		return t.failBegin(ctx, err, t.lateBegin)
	}
	t.inner = inner
	return nil
}

// beginWith makes sure that the transaction has begun. If it has sent the statement together with
// BEGIN, it returns results that are positioned at the statement's.
func (t *transaction) beginWith(ctx context.Context, query string, args []any) (pgx.BatchResults, error) {
	if t.inner != nil || !fitsBatch(args) || t.usable() != nil {
		return nil, t.begin(ctx)
	}
	var batch pgx.Batch
	batch.BeginTx(t.options)
	batch.Queue(query, args...)
	sent := time.Now()
	results := t.raw.SendBatch(ctx, &batch)
	_, err := results.Exec()
	if err == nil {
		t.inner = results.Tx()
		return results, nil
	}
	_ = results.Close() // it returns the same error
	if t.raw.IsClosed() {
		return nil, t.failBegin(ctx, err, time.Since(sent) < staleWithin)
	}
	// Nothing has run, because the statement cannot be prepared. Sent by itself, it fails in the
	// usual way and aborts the transaction.
	return nil, t.begin(ctx)
}

// fitsBatch reports whether a statement has no option that a batch would take for a parameter. It also
// excludes a rewriter, because that may look at the connection.
func fitsBatch(args []any) bool {
	if len(args) == 0 {
		return true
	}
	switch args[0].(type) {
	case pgx.NamedArgs, pgx.StrictNamedArgs, checked:
		return len(args) == 1 || fitsBatch(args[1:])
	case pgx.QueryExecMode, pgx.QueryResultFormats, pgx.QueryResultFormatsByOID, pgx.QueryRewriter:
		return false
	}
	return true
}

// failBegin ends the transaction. If the server had closed the connection while it was in the pool,
// the handler is not to blame for the late failure, so it is repeated without counting an attempt.
func (t *transaction) failBegin(ctx context.Context, err error, mayBeStale bool) error {
	if mayBeStale && ctx.Err() == nil && isConnectionError(err) {
		err = fmt.Errorf("pgxstore: begin: %.0w%w", storage.ErrConflict, err)
	}
	_ = t.raw.Close(ctx) // so that nothing runs on it outside a transaction
	t.finish(err, false)
	return err
}

// BeginError implements nativetx.Tx. Only failBegin ends a transaction with a conflict.
func (t *transaction) BeginError() error {
	if why := t.ended.Load(); why != nil && errors.Is(*why, storage.ErrConflict) {
		return *why
	}
	return nil
}

// isConnectionError tells an error of the server or the network from an argument that cannot be encoded.
func isConnectionError(err error) bool {
	var refused *pgconn.PgError
	var network *net.OpError
	return errors.As(err, &refused) || errors.As(err, &network) || errors.Is(err, io.ErrUnexpectedEOF) || pgconn.SafeToRetry(err)
}

// firstRows is the result of a query that was sent with BEGIN. It closes the batch whenever pgx
// closes the rows.
type firstRows struct {
	pgx.Rows

	batch pgx.BatchResults // nil once closed
	err   error
}

func (r *firstRows) Close() {
	r.Rows.Close()
	if r.batch != nil {
		r.err = r.batch.Close()
		r.batch = nil
	}
}

func (r *firstRows) Err() error {
	if err := r.Rows.Err(); err != nil {
		return err
	}
	return r.err
}

func (r *firstRows) Next() bool {
	more := r.Rows.Next()
	if !more {
		r.Close()
	}
	return more
}

func (r *firstRows) Scan(dest ...any) error {
	defer r.closeIfFailed()
	return r.Rows.Scan(dest...)
}

func (r *firstRows) Values() ([]any, error) {
	defer r.closeIfFailed()
	return r.Rows.Values()
}

func (r *firstRows) closeIfFailed() {
	if r.Rows.Err() != nil {
		r.Close()
	}
}

// firstRow is firstRows for QueryRow.
type firstRow struct {
	row   pgx.Row
	batch pgx.BatchResults
}

func (r firstRow) Scan(dest ...any) error {
	err := r.row.Scan(dest...)
	closed := r.batch.Close()
	if err == nil {
		return closed
	}
	return err
}
