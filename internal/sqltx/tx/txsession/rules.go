package txsession

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/storage"
)

// Effect is what a failed statement has done to its transaction.
type Effect uint8

// The effects.
const (
	Unharmed Effect = iota
	Aborted         // it takes no statement until a rollback to a savepoint
	Conflict        // only a new transaction can succeed
	Ended           // the database has rolled it back
)

// Rules describes the transactions of a database.
type Rules interface {
	// Effect is called after a statement on conn has returned err.
	Effect(ctx context.Context, conn storage.Execer, err error) Effect
	// Isolation returns a level that the transaction has at least.
	Isolation(ctx context.Context, conn storage.Execer) (sql.IsolationLevel, error)
	// Syntax is that of the database's statements.
	Syntax() sqlkind.Syntax
}

// Querier is a transaction that can return rows.
type Querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// Postgres has the Rules of PostgreSQL, with any driver.
type Postgres struct{}

// Effect implements Rules.
func (Postgres) Effect(_ context.Context, _ storage.Execer, err error) Effect {
	switch dberror.Postgres(err) {
	case "":
		return Unharmed
	case "40001", "40P01":
		return Conflict
	}
	return Aborted
}

// Isolation implements Rules.
func (Postgres) Isolation(ctx context.Context, conn storage.Execer) (sql.IsolationLevel, error) {
	q, ok := conn.(Querier)
	if !ok {
		return sql.LevelReadCommitted, nil
	}
	rows, err := q.QueryContext(ctx, "SHOW transaction_isolation")
	if err != nil {
		return 0, err
	}
	defer rows.Close()
	var name string
	if rows.Next() {
		err = rows.Scan(&name)
	}
	return Level(name), errors.Join(err, rows.Err())
}

// Syntax implements Rules.
func (Postgres) Syntax() sqlkind.Syntax { return sqlkind.Postgres }

// Level converts PostgreSQL's name of an isolation level.
func Level(name string) sql.IsolationLevel {
	switch strings.ToLower(name) {
	case "serializable":
		return sql.LevelSerializable
	case "repeatable read":
		return sql.LevelRepeatableRead
	}
	return sql.LevelReadCommitted
}

// checkIsolation returns an error if the transaction is weaker than wanted.
func (s *Session) checkIsolation(ctx context.Context, tx Tx, wanted sql.IsolationLevel) error {
	if wanted == sql.LevelSnapshot {
		wanted = sql.LevelRepeatableRead
	}
	if wanted <= max(s.level, sql.LevelReadCommitted) {
		return nil
	}
	actual, err := tx.Rules.Isolation(ctx, tx.Conn)
	if err != nil || wanted <= actual {
		return s.explain(err)
	}
	return fmt.Errorf("gocap: the repository asks for isolation %s, but the context's transaction guarantees only %s; "+
		"raise that with subscribe.Isolation, or with storage.ContextWithIsolation before JoinTx", wanted, max(actual, s.level))
}
