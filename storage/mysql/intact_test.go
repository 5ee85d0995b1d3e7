package mysql_test

import (
	"database/sql"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// The pool of Open skips the store's checks. A plain pool sends them all, so it gives the right answers.
func TestSkippedChecksAgreeWithTheServer(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	compareChecks(t, "multiStatements=false", 1500)
	compareChecks(t, "multiStatements=true", 300)
}

func compareChecks(t *testing.T, params string, scripts uint64) {
	t.Helper()
	address := dsn(t, newDatabase(t, ""), params)
	s := open(t, address)
	skipping := business(t, s)
	plain := adminOf(t, address)
	const harmless, restarts = "harmless()", "restarts()"
	must(t, errorOf(plain.ExecContext(t.Context(), "CREATE PROCEDURE "+harmless+" DO 1")))
	must(t, errorOf(plain.ExecContext(t.Context(), "CREATE PROCEDURE "+restarts+" START TRANSACTION")))
	endings := []string{
		"COMMIT", "ROLLBACK", "BEGIN", "COMMIT AND CHAIN", "CALL " + restarts, "DROP TABLE IF EXISTS absent", "DROP TABLE absent",
		"/*! BEGIN */", "SELECT 1; BEGIN", "/*!50000 CREATE TABLE IF NOT EXISTS business */ SELECT 1 AS id",
		"SELECT ';'; COMMIT", "SELECT /*! 1 */; COMMIT", `SELECT '\''; COMMIT`, "SET @a = 1 /*! , autocommit = 0 */", "SET autocommit = 1",
	}
	others := []string{"UPDATE business SET v = v + 1", "INSERT INTO business VALUES (1, 0)", "SELECT 1", "SET @a = 1", "CALL " + harmless, "CALL " + harmless}
	for _, savepoint := range []string{"SAVEPOINT one", "SAVEPOINT two"} {
		others = append(others, savepoint, savepoint, "RELEASE "+savepoint, "ROLLBACK TO "+savepoint)
	}
	for seed := range scripts {
		random := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // the cases must repeat
		var script []string
		for range random.IntN(10) {
			switch random.IntN(10) {
			case 0:
				script = append(script, endings[random.IntN(len(endings))])
			case 1:
				script = append(script, mysqltx.Probe, mysqltx.CheckProbe)
			default:
				script = append(script, others[random.IntN(len(others))])
			}
		}
		script = append(script, mysqltx.Probe, mysqltx.CheckProbe)
		if got, want := failingSteps(t, skipping, script), failingSteps(t, plain, script); !slices.Equal(got, want) {
			t.Fatalf("seed %d: the statements %v have failed, want %v, of %q", seed, got, want, script)
		}
	}
}

func failingSteps(t *testing.T, pool *sql.DB, script []string) (failed []int) {
	t.Helper()
	tx, err := pool.BeginTx(t.Context(), nil)
	must(t, err)
	for i, statement := range script {
		if _, err := tx.ExecContext(t.Context(), statement); err != nil {
			failed = append(failed, i)
		}
	}
	must(t, errorOf(tx.ExecContext(t.Context(), "ROLLBACK")))
	must(t, errorOf(tx.ExecContext(t.Context(), "SET autocommit = 1"))) // for the next script
	must(t, tx.Rollback())
	return failed
}

// beginGiven returns a transaction of the store, and the one that application code gets for it.
func beginGiven(t *testing.T, s *gormstore.Store) (storage.Tx, gorm.ConnPool) {
	t.Helper()
	tx, err := s.Begin(t.Context())
	must(t, err)
	t.Cleanup(func() { must(t, tx.Rollback()) })
	return tx, tx.Value().(*gorm.DB).Statement.ConnPool
}

// A savepoint between the two statements would reset the count.
func TestGuardKeepsRowCount(t *testing.T) {
	t.Parallel()
	s := open(t, dsn(t, newDatabase(t, "")))
	business(t, s)
	sqltest.Exec(t, s, "CREATE PROCEDURE updates() UPDATE business SET v = v + 1")
	_, tx := beginGiven(t, s)
	const update = "UPDATE business SET v = v + 1"
	for _, statement := range []string{update, "SET @a = ROW_COUNT()", update, "GET DIAGNOSTICS @b = ROW_COUNT", update} {
		must(t, errorOf(tx.ExecContext(t.Context(), statement)))
	}
	var counts string
	must(t, tx.QueryRowContext(t.Context(), "SELECT CONCAT_WS(' ', @a, @b, ROW_COUNT())").Scan(&counts))
	if counts != "5 5 5" {
		t.Errorf("the counts are %s, want 5 each", counts)
	}
	result, err := tx.ExecContext(t.Context(), "CALL updates()")
	must(t, err)
	if n, err := result.RowsAffected(); n != 5 || err != nil {
		t.Errorf("the procedure has changed %d rows, want 5: %v", n, err)
	}
	if err := tx.QueryRowContext(t.Context(), "SELECT ROW_COUNT()").Scan(&counts); err == nil || !strings.Contains(err.Error(), "RowsAffected") {
		t.Errorf("after the procedure, the count is %s with the error %v, want a refusal", counts, err)
	}
}

// The query succeeds, and the error arrives after its first row.
func TestDeadlockInRowsRefusesAPublish(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	pool := business(t, s)
	tx := beginAt(t, s, sql.LevelReadCommitted)
	other := beginAt(t, s, sql.LevelReadCommitted)
	must(t, errorOf(other.ExecContext(t.Context(), "UPDATE business SET v = 1 WHERE id > 1")))
	must(t, errorOf(tx.ExecContext(t.Context(), "UPDATE business SET v = 1 WHERE id = 1")))
	read := make(chan error, 1)
	go func() { read <- tx.QueryRowContext(t.Context(), "SELECT v FROM business FOR UPDATE").Scan(new(int)) }()
	must(t, errorOf(other.ExecContext(t.Context(), "UPDATE business SET v = 1 WHERE id = 1")))
	if err := <-read; !s.IsConflict(err) {
		t.Fatalf("the read: %v, want a deadlock", err)
	}
	if err := sqltest.Bind(t, s, tx).Append(t.Context(), sqltest.Outgoing(0)); !errors.Is(err, storage.ErrTxDone) {
		t.Errorf("append: %v, want ErrTxDone", err)
	}
	if err := pool.QueryRowContext(t.Context(), "SELECT 1 FROM cap_published").Scan(new(int)); !errors.Is(err, sql.ErrNoRows) {
		t.Errorf("a message was published: %v", err)
	}
}

func TestRowCountReachesProceduresAndTextsOfSeveralStatements(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ params, before, after, read string }{
		{"multiStatements=true", "DO 1", "DO 1", "SET @n = ROW_COUNT(); DO 1"},
		{"multiStatements=false", "CREATE PROCEDURE audit(n INT) SET @n = n", "DO 1", "CALL audit(ROW_COUNT())"},
		{"multiStatements=false", "CREATE PROCEDURE audit() SET @n = ROW_COUNT()", "DO 1", "CALL audit()"},
		{"multiStatements=false", "DO 1", "CREATE PROCEDURE audit() SET @n = ROW_COUNT()", "CALL audit()"},
		{"multiStatements=false", "DO 1", "DO 1", "SELECT ROW_COUNT(), 'a;b' INTO @n, @text"},
		{"multiStatements=false", "DO 1", "DO 1", "SELECT /*! STRAIGHT_JOIN */ ROW_COUNT() INTO @n"},
	} {
		address := dsn(t, newDatabase(t, ""), c.params)
		must(t, errorOf(adminOf(t, address).ExecContext(t.Context(), c.before)))
		s := open(t, address)
		sqltest.Exec(t, s, c.after)
		business(t, s)
		own, tx := beginGiven(t, s)
		for _, statement := range []string{"UPDATE business SET v = v + 1", c.read} {
			must(t, errorOf(tx.ExecContext(t.Context(), statement)))
		}
		var n int
		must(t, tx.QueryRowContext(t.Context(), "SELECT @n").Scan(&n))
		if n != 5 {
			t.Errorf("%s has read the count %d, want 5", c.read, n)
		}
		must(t, own.Commit())
	}
}

// A server can turn the error of a statement into a warning.
func TestGuardNoticesADeadlockWithoutAnError(t *testing.T) {
	t.Parallel()
	guardNoticesDeadlocks(t, "SET autocommit = 1")
	guardNoticesDeadlocks(t, "SET autocommit = 0")
}

func guardNoticesDeadlocks(t *testing.T, setting string) {
	t.Helper()
	s := open(t, dsn(t, newDatabase(t, "")))
	business(t, s)
	sqltest.Exec(t, s, "CREATE FUNCTION tolerant() RETURNS INT DETERMINISTIC BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END;"+
		" UPDATE business SET v = 1 WHERE id = 2; RETURN 1; END")
	const locking = "(SELECT v FROM business WHERE id = 2 FOR UPDATE)"
	for _, statement := range []string{
		"DO " + locking, "DO tolerant()", "SELECT tolerant()", "SET @a = tolerant()", "SET @a = " + locking,
		"UPDATE IGNORE business SET v = 1 WHERE id = 2", "DELETE IGNORE FROM business WHERE id = 2", "INSERT IGNORE INTO business VALUES (2, 0)",
	} {
		own, victim := beginGiven(t, s)
		winner := beginAt(t, s, sql.LevelReadCommitted) // it changes more rows
		must(t, errorOf(winner.ExecContext(t.Context(), "UPDATE business SET v = 1 WHERE id > 1")))
		must(t, errorOf(victim.ExecContext(t.Context(), setting)))
		must(t, errorOf(victim.ExecContext(t.Context(), "UPDATE business SET v = 1 WHERE id = 1")))
		result := make(chan error, 1)
		go func() { result <- errorOf(victim.ExecContext(t.Context(), statement)) }()
		must(t, errorOf(winner.ExecContext(t.Context(), "UPDATE business SET v = 1 WHERE id = 1")))
		if err := <-result; own.Commit() == nil {
			t.Errorf("after %s, the guard has missed the deadlock of %s, which returned %v", setting, statement, err)
		}
		must(t, winner.Rollback())
	}
}
