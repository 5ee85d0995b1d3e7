package ctxpool

import (
	"context"
	"database/sql"

	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
)

// Each statement of a transaction takes a connection of the outer pool anew. Under a limit, statements that
// wait for the transaction's locks can have all of them.
const limitRisk = "the pool of ContextSQLDB or ContextDB has a connection limit, so requests that wait for a transaction's locks can deadlock with it; " +
	"remove that SetMaxOpenConns, or GoFrame's maxOpen, and limit the store's own pool instead (see docs/frameworks.md)"

// Risks returns the unsafe settings of a pool from Open. db may be nil.
func Risks(db *sql.DB) []string {
	if db == nil || db.Stats().MaxOpenConnections == 0 {
		return nil
	}
	return []string{limitRisk}
}

// warnOfRisks is called when a statement joins a transaction. The check at the bus's start is not enough,
// because GoFrame sets its limit only before its first statement.
func (b *Backend) warnOfRisks(ctx context.Context) {
	for _, risk := range Risks(b.outer) {
		if escapes := ctxtx.From(ctx).Escapes; escapes != nil {
			escapes.Notes.LogOnce(ctx, risk)
		}
	}
}
