package mysqltx

import (
	"context"
	"database/sql"
	"strings"
)

// unsafeUpdate is the reply under sql_safe_updates to a statement whose plan reads all of some table. That can be a
// list of arguments, or a table with a few rows. The server has then changed nothing, and keeps the transaction.
const unsafeUpdate = 1175

// Exec runs one of gocap's own statements, on any database. If sql_safe_updates refuses it, Exec sends it again with that
// setting off for this statement alone. So the application's statements stay protected, and other servers never see the override.
func Exec(ctx context.Context, db Execer, query string, args ...any) (sql.Result, error) {
	result, err := db.ExecContext(ctx, query, args...)
	if err == nil || numberOf(err) != unsafeUpdate {
		return result, err
	}
	return db.ExecContext(ctx, withoutSafeUpdates(query), args...)
}

// withoutSafeUpdates adds the override of MariaDB and that of MySQL. Each server takes the other's for a comment.
func withoutSafeUpdates(query string) string {
	verb, rest, _ := strings.Cut(query, " ")
	return "/*M! SET STATEMENT sql_safe_updates = 0 FOR */ " + verb + " /*+ SET_VAR(sql_safe_updates = OFF) */ " + rest
}
