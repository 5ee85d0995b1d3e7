package repositories

import (
	"context"
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/sqlc/db"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/pgxstore"
)

// statements hides the differences between database/sql and pgx.
type statements interface {
	exec(ctx context.Context, query string) error
	number(ctx context.Context, query string, args ...any) (int, error)
}

type pool interface {
	statements
	begin(ctx context.Context) (transaction, error)
}

type transaction interface {
	statements
	value() cap.Tx
	commit(ctx context.Context) error
	rollback(ctx context.Context) error
}

// eachPool is eachSite with the pool that follows the context and the plain one. The kind "pgx" runs
// with both of its interfaces.
func eachPool(t *testing.T, test func(s *site, following, plain pool), kinds ...string) {
	t.Helper()
	if kinds == nil {
		kinds = append(harness.Kinds(), "pgx")
	}
	eachSite(t, func(s *site) {
		following, plain := s.sqlPools()
		test(s, following, plain)
	}, kinds...)
	t.Run("ContextPool", func(t *testing.T) {
		t.Parallel()
		s := newSite(t, "pgx")
		following := pgxstore.ContextPool(s.store)
		test(s, pgxPool{pgxStatements{following}, following.Begin}, pgxPool{pgxStatements{s.pgx}, s.pgx.Begin})
	})
}

func (s *site) sqlPools() (following, plain sqlPool) {
	db, err := s.store.DB().DB()
	harness.Must(s.T, err)
	following = sqlPool{sqlStatements: sqlStatements{s.sql}, db: s.sql}
	plain = sqlPool{sqlStatements: sqlStatements{s.store.DB().ConnPool}, db: db} // on SQLite, ConnPool has the readers
	if s.is("mysql") {
		// Handlers have this level too. At MySQL's default, an insert that is rolled back to a savepoint leaves a
		// gap lock, and a transaction that then waits for another insert on the pool waits for itself.
		plain.level = sql.LevelReadCommitted
	}
	return following, plain
}

type sqlStatements struct {
	on interface {
		execer
		QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	}
}

func (s sqlStatements) exec(ctx context.Context, query string) error {
	_, err := s.on.ExecContext(ctx, query)
	return err
}

func (s sqlStatements) number(ctx context.Context, query string, args ...any) (n int, err error) {
	err = s.on.QueryRowContext(ctx, query, args...).Scan(&n)
	return n, err
}

type sqlPool struct {
	sqlStatements

	db    *sql.DB
	level sql.IsolationLevel
}

func (p sqlPool) begin(ctx context.Context) (transaction, error) {
	tx, err := p.db.BeginTx(ctx, &sql.TxOptions{Isolation: p.level})
	return sqlTx{sqlStatements{tx}, tx}, err
}

type sqlTx struct {
	sqlStatements

	tx *sql.Tx
}

func (t sqlTx) value() cap.Tx                  { return t.tx }
func (t sqlTx) commit(context.Context) error   { return t.tx.Commit() }
func (t sqlTx) rollback(context.Context) error { return t.tx.Rollback() }

type pgxStatements struct{ on db.DBTX }

func (s pgxStatements) exec(ctx context.Context, query string) error {
	_, err := s.on.Exec(ctx, query)
	return err
}

func (s pgxStatements) number(ctx context.Context, query string, args ...any) (n int, err error) {
	err = s.on.QueryRow(ctx, query, args...).Scan(&n)
	return n, err
}

type pgxPool struct {
	pgxStatements

	beginTx func(context.Context) (pgx.Tx, error)
}

func (p pgxPool) begin(ctx context.Context) (transaction, error) {
	tx, err := p.beginTx(ctx)
	return pgxTx{pgxStatements{tx}, tx}, err
}

type pgxTx struct {
	pgxStatements

	tx pgx.Tx
}

func (t pgxTx) value() cap.Tx                      { return t.tx }
func (t pgxTx) commit(ctx context.Context) error   { return t.tx.Commit(ctx) }
func (t pgxTx) rollback(ctx context.Context) error { return t.tx.Rollback(ctx) }
