package mysqltx

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
)

// CodeThatHides describes the triggers and routines of a MariaDB database that can hide a deadlock.
type CodeThatHides struct {
	// Possible is true for any code with the word DO, and for code that the user may not read.
	Possible bool
	// Name is that of one whose text shows it, such as "trigger reserves". It is empty if there is none.
	Name string
	// Unreadable is the name of one whose text the user may not read, or is empty.
	Unreadable string
}

// Querier is a pool, a connection or a transaction.
type Querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// FindCodeThatHides reads the triggers and routines of the session's database.
func FindCodeThatHides(ctx context.Context, db Querier) (CodeThatHides, error) {
	found, err := readCandidates(ctx, db)
	if err != nil {
		return found, fmt.Errorf("read the database's triggers and routines: %w", err)
	}
	return found, nil
}

func readCandidates(ctx context.Context, db Querier) (found CodeThatHides, err error) {
	const mayHaveDo = ` REGEXP '(?i)[[:<:]]DO[[:>:]]' IS NOT FALSE`
	const ignoreSelectLimit = ` LIMIT 1000000`
	rows, err := db.QueryContext(ctx, `SELECT CONCAT('trigger ', TRIGGER_NAME), COALESCE(ACTION_STATEMENT, '') FROM information_schema.TRIGGERS`+
		` WHERE EVENT_OBJECT_SCHEMA = DATABASE() AND NULLIF(ACTION_STATEMENT, '')`+mayHaveDo+
		` UNION ALL SELECT CONCAT('routine ', ROUTINE_NAME), COALESCE(ROUTINE_DEFINITION, '') FROM information_schema.ROUTINES`+
		` WHERE ROUTINE_SCHEMA = DATABASE() AND NULLIF(ROUTINE_DEFINITION, '')`+mayHaveDo+ignoreSelectLimit)
	if err != nil {
		return found, err
	}
	defer rows.Close()
	for rows.Next() {
		var name, body string
		if err := rows.Scan(&name, &body); err != nil {
			return found, err
		}
		found.Possible = true
		if body == "" {
			found.Unreadable = name
		}
		if found.Name == "" && sqlkind.CanHideDeadlock(body) {
			found.Name = name
		}
	}
	return found, rows.Err()
}
