package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxtx"
)

// tracer notifies publishers of the end of their transaction, which a *sql.Tx cannot
// do.
type tracer struct{ pgxtx.Tracer }

// TraceQueryStart implements pgx.QueryTracer.
func (t tracer) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	ctx = t.Tracer.TraceQueryStart(ctx, conn, data)
	gormstore.TellEnd(ctx, func() storage.EndNotifier { return pgxtx.EndOf(conn) })
	return ctx
}
