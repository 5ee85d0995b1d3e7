package postgres_test

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
)

// This is the recipe in docs/repositories-reference.md.
func TestArrayThroughContextSQLDB(t *testing.T) {
	t.Parallel()
	s := newStore(t, quiet())
	tx, err := s.Begin(t.Context())
	must(t, err)
	defer tx.Rollback()
	inTx := ctxtx.With(t.Context(), ctxtx.State{Tx: func(context.Context) (any, error) { return tx.Value(), nil }})
	for where, ctx := range map[string]context.Context{"outside": t.Context(), "inside": inTx} {
		var ids []int64
		err := s.ContextSQLDB().QueryRowContext(ctx, "SELECT ARRAY[1, $1::bigint]", 2).Scan(pgtype.NewMap().SQLScanner(&ids))
		if err != nil || !slices.Equal(ids, []int64{1, 2}) {
			t.Errorf("%s a transaction: %v, %v", where, ids, err)
		}
	}
}
