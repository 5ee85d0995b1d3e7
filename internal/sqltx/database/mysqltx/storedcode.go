package mysqltx

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
)

// Querier is a pool, a connection or a transaction.
type Querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// FindCodeThatHides returns the name of a trigger or routine in the session's MariaDB database that can hide a deadlock,
// such as "trigger reserves". It returns "" if the user can read none.
func FindCodeThatHides(ctx context.Context, db Querier) (string, error) {
	found, err := readCandidates(ctx, db)
	if err != nil {
		return found, fmt.Errorf("read the database's triggers and routines: %w", err)
	}
	return found, nil
}

func readCandidates(ctx context.Context, db Querier) (found string, err error) {
	const mayHaveDo = ` REGEXP '(?i)[[:<:]]DO[[:>:]]'`
	const ignoreSelectLimit = ` LIMIT 1000000`
	rows, err := db.QueryContext(WithProtocol(ctx, AsText), `SELECT CONCAT('trigger ', TRIGGER_NAME), ACTION_STATEMENT FROM information_schema.TRIGGERS`+
		` WHERE EVENT_OBJECT_SCHEMA = DATABASE() AND ACTION_STATEMENT`+mayHaveDo+
		` UNION ALL SELECT CONCAT('routine ', ROUTINE_NAME), ROUTINE_DEFINITION FROM information_schema.ROUTINES`+
		` WHERE ROUTINE_SCHEMA = DATABASE() AND ROUTINE_DEFINITION`+mayHaveDo+ignoreSelectLimit)
	if err != nil {
		return found, err
	}
	defer rows.Close()
	for rows.Next() {
		var name, body string
		if err := rows.Scan(&name, &body); err != nil {
			return found, err
		}
		if sqlkind.CanHideDeadlock(body) {
			return name, nil
		}
	}
	return found, rows.Err()
}

// ProceduresMayReadRowCount reports whether the session's database has a procedure that uses ROW_COUNT(), or whose
// text the user may not read.
func ProceduresMayReadRowCount(ctx context.Context, db Querier) (bool, error) {
	rows, err := db.QueryContext(WithProtocol(ctx, AsText), `SELECT 1 FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = DATABASE() AND ROUTINE_TYPE = 'PROCEDURE'`+
		` AND LOCATE('ROW_COUNT', UPPER(NULLIF(ROUTINE_DEFINITION, ''))) IS NOT FALSE LIMIT 1`)
	if err != nil {
		return false, fmt.Errorf("read the database's procedures: %w", err)
	}
	defer rows.Close()
	found := rows.Next()
	return found, rows.Err()
}
