package mysql_test

import (
	"database/sql"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
	"github.com/capbus/gocap/storage/mysql"
)

// A handler leaves READ COMMITTED in its session. Nothing else may notice that.
func TestHandlersIsolationLevelStaysHidden(t *testing.T) {
	t.Parallel()
	address := dsn(t, newDatabase(t, ""))
	s := open(t, address, func(c *mysql.Config) { c.MaxConns = 4 })
	pool := business(t, s)
	pool.SetMaxOpenConns(1)
	other := adminOf(t, address)
	ctx := t.Context()
	seesCommits := func(tx gorm.ConnPool) bool {
		var before, after int
		must(t, tx.QueryRowContext(ctx, "SELECT v FROM business WHERE id = 1").Scan(&before))
		must(t, errorOf(other.ExecContext(ctx, "UPDATE business SET v = v + 1 WHERE id = 1")))
		must(t, tx.QueryRowContext(ctx, "SELECT v FROM business WHERE id = 1").Scan(&after))
		return after != before
	}
	handle := func(statements ...string) {
		t.Helper()
		tx, err := s.Begin(commitguard.ForHandler(ctx))
		must(t, err)
		on := tx.Value().(*gorm.DB).Statement.ConnPool
		if !seesCommits(on) {
			t.Error("the handler does not have READ COMMITTED")
		}
		for _, statement := range statements {
			must(t, errorOf(on.ExecContext(ctx, statement)))
		}
		must(t, tx.Commit())
	}
	for level, want := range map[sql.IsolationLevel]bool{sql.LevelDefault: false, sql.LevelRepeatableRead: false, sql.LevelReadCommitted: true} {
		handle()
		handle()
		tx, err := pool.BeginTx(ctx, &sql.TxOptions{Isolation: level})
		must(t, err)
		if seesCommits(tx) != want {
			t.Errorf("a transaction at level %s sees commits: %t", level, !want)
		}
		must(t, tx.Commit())
	}

	handle()
	var name, level string
	must(t, pool.QueryRowContext(ctx, "SHOW VARIABLES LIKE 't%isolation'").Scan(&name, &level))
	if level != "REPEATABLE-READ" {
		t.Errorf("the session shows %s", level)
	}

	handle()
	must(t, errorOf(pool.ExecContext(ctx, "START TRANSACTION")))
	if seesCommits(pool) {
		t.Error("a transaction that a statement has begun sees commits")
	}
	must(t, errorOf(pool.ExecContext(ctx, "COMMIT")))

	handle("SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE")
	handle()
	must(t, pool.QueryRowContext(ctx, "SELECT @@"+name).Scan(&level))
	if level != "SERIALIZABLE" {
		t.Errorf("the application's own setting has become %s", level)
	}
}
