package pgxtx

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/internal/sqltx/driver/pgahead"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/txend"
)

var (
	_ pgx.QueryTracer       = Tracer{}
	_ pgx.BatchTracer       = Tracer{}
	_ pgx.CopyFromTracer    = Tracer{}
	_ pgx.PrepareTracer     = Tracer{}
	_ pgx.ConnectTracer     = Tracer{}
	_ pgxpool.AcquireTracer = Tracer{}
	_ pgxpool.ReleaseTracer = Tracer{}
)

// Tracer reports the end of transactions passed to Bind. Set it before creating the
// pool or connection:
//
//	cfg.ConnConfig.Tracer = pgxtx.Tracer{}
//
// It is stateless and also works inside pgx's multitracer. If a transaction ends
// directly through PgConn, Tracer notices at the next command or when the connection
// returns to the pool.
//
// It also notices a write through the pool with the context of a handler or of Bus.JoinTx. If that
// fails afterwards, the bus logs that the write has bypassed its transaction.
type Tracer struct {
	// Next also receives every event whose pgx or pgxpool interface it implements. The
	// context that it returns is passed on. Defaults to none.
	Next pgx.QueryTracer
}

// TraceQueryStart implements pgx.QueryTracer.
func (t Tracer) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	mark := pgahead.TakeMark(ctx, data.SQL)
	before(conn, data.SQL)
	txend.Offer(ctx, func() storage.EndNotifier { return endOf(conn) })
	if t.Next != nil {
		ctx = t.Next.TraceQueryStart(ctx, conn, data)
	}
	pgahead.QueryStart(conn, data.SQL, mark)
	return ctx
}

// TraceQueryEnd implements pgx.QueryTracer.
func (t Tracer) TraceQueryEnd(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryEndData) {
	pgahead.QueryEnd(conn)
	if t.Next != nil {
		t.Next.TraceQueryEnd(ctx, conn, data)
	}
	after(conn, data.CommandTag, data.Err)
}

// TraceBatchStart implements pgx.BatchTracer.
func (t Tracer) TraceBatchStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	beforeBatch(conn, data.Batch)
	if next, ok := t.Next.(pgx.BatchTracer); ok {
		ctx = next.TraceBatchStart(ctx, conn, data)
	}
	return ctx
}

// TraceBatchQuery implements pgx.BatchTracer.
func (t Tracer) TraceBatchQuery(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchQueryData) {
	if next, ok := t.Next.(pgx.BatchTracer); ok {
		next.TraceBatchQuery(ctx, conn, data)
	}
	after(conn, data.CommandTag, data.Err)
}

// TraceBatchEnd implements pgx.BatchTracer.
func (t Tracer) TraceBatchEnd(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchEndData) {
	if next, ok := t.Next.(pgx.BatchTracer); ok {
		next.TraceBatchEnd(ctx, conn, data)
	}
	afterBatch(conn, data.Err)
}

// TraceCopyFromStart implements pgx.CopyFromTracer.
func (t Tracer) TraceCopyFromStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceCopyFromStartData) context.Context {
	before(conn, "")
	if next, ok := t.Next.(pgx.CopyFromTracer); ok {
		ctx = next.TraceCopyFromStart(ctx, conn, data)
	}
	return ctx
}

// TraceCopyFromEnd implements pgx.CopyFromTracer.
func (t Tracer) TraceCopyFromEnd(ctx context.Context, conn *pgx.Conn, data pgx.TraceCopyFromEndData) {
	if next, ok := t.Next.(pgx.CopyFromTracer); ok {
		next.TraceCopyFromEnd(ctx, conn, data)
	}
	after(conn, data.CommandTag, data.Err)
}

// TracePrepareStart implements pgx.PrepareTracer.
func (t Tracer) TracePrepareStart(ctx context.Context, conn *pgx.Conn, data pgx.TracePrepareStartData) context.Context {
	pgahead.PrepareStart(conn)
	if next, ok := t.Next.(pgx.PrepareTracer); ok {
		ctx = next.TracePrepareStart(ctx, conn, data)
	}
	return ctx
}

// TracePrepareEnd implements pgx.PrepareTracer.
func (t Tracer) TracePrepareEnd(ctx context.Context, conn *pgx.Conn, data pgx.TracePrepareEndData) {
	if next, ok := t.Next.(pgx.PrepareTracer); ok {
		next.TracePrepareEnd(ctx, conn, data)
	}
	after(conn, pgconn.CommandTag{}, data.Err)
	pgahead.PrepareEnd(conn)
}
