package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/sqltx/driver/pgahead"
)

// inTx is an argument of the statement that records a handler's outcome. It lets the connection send that with COMMIT.
type inTx struct{}

var _ pgx.QueryRewriter = inTx{}

// RewriteQuery leaves the statement as it is.
func (inTx) RewriteQuery(ctx context.Context, conn *pgx.Conn, sql string, args []any) (string, []any, error) {
	pgahead.QueryRewrite(ctx, conn, sql)
	return sql, args, nil
}
