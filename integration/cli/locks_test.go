package cli

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// impatientDoctor reports idle transactions without waiting for a minute.
const impatientDoctor = "doctor --stuck-after 1ms"

func TestLocksOnMySQL(t *testing.T) {
	t.Parallel()
	testenv.RerunOnMySQL(t, "TestDoctorsStatementFreesALock/mariadb", "TestDoctorSaysThatItCannotSeeLocks/mariadb", "TestDoctorFindsASharedLock")
}

// accounts is a database with two rows that tests lock.
type accounts struct {
	shell

	kind string
	db   *gorm.DB
}

func newAccounts(t *testing.T, kind string) accounts {
	t.Helper()
	a := accounts{t: t, kind: kind}
	switch kind {
	case "pgbouncer":
		testenv.Full(t)
		direct := harness.NewPostgres(t)
		u, err := url.Parse(direct)
		harness.Must(t, err)
		u.Host = testenv.StartPgBouncer(t, direct).Addr
		a.kind = "postgres"
		a.dsn = u.String() + "&default_query_exec_mode=exec"
	case "mariadb":
		a.dsn = harness.NewDSN(t, kind) + "&innodb_lock_wait_timeout=3600"
	default:
		a.dsn = harness.NewDSN(t, kind)
	}
	a.run(0, "migrate up")
	a.db = harness.OpenStore(t, a.kind, a.dsn, 6).DB()
	a.exec("CREATE TABLE accounts (id int PRIMARY KEY, note varchar(20))")
	a.exec("INSERT INTO accounts VALUES (1, ''), (2, '')")
	return a
}

func (a accounts) exec(statement string) {
	a.t.Helper()
	harness.Must(a.t, a.db.Exec(statement).Error)
}

// lock leaves a transaction idle that has changed a row, and returns its session's id.
func (a accounts) lock(row int) int {
	a.t.Helper()
	tx := a.db.Begin()
	a.t.Cleanup(func() { tx.Rollback() }) // it fails if the test has ended the session
	session := harness.Int(a.t, tx, map[string]string{"postgres": "SELECT pg_backend_pid()", "mariadb": "SELECT CONNECTION_ID()"}[a.kind])
	harness.Must(a.t, tx.Exec(fmt.Sprint("UPDATE accounts SET note = 'hunter2' WHERE id = ", row)).Error)
	return session
}

// update changes a row as soon as its lock is free.
func (a accounts) update(row int) <-chan error {
	done := make(chan error, 1)
	go func() {
		done <- a.db.WithContext(a.t.Context()).Exec(fmt.Sprint("UPDATE accounts SET note = 'hunter2!' WHERE id = ", row)).Error
	}()
	return done
}

type lockFinding struct{ Check, Status, Detail, Remedy string }

func lockProblems(o output) []lockFinding {
	o.t.Helper()
	return slices.DeleteFunc(decode[[]lockFinding](o), func(f lockFinding) bool { return f.Check != "locks" || f.Status != "problem" })
}

// waitForLocks repeats doctor until its output has the text. InnoDB refreshes its list of transactions only after
// nobody has read it for 100 ms, so the pauses are long enough for that while other tests run doctor too.
func (s shell) waitForLocks(line, text string) (o output) {
	s.t.Helper()
	testwait.Eventually(s.t, line+" prints "+text, func() bool {
		if o = s.try(line + " --json"); o.contains(text) {
			return true
		}
		time.Sleep(500 * time.Millisecond)
		return false
	})
	return o
}

func TestDoctorsStatementFreesALock(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"postgres", "pgbouncer", "mariadb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			a := newAccounts(t, kind)
			a.run(0, impatientDoctor).has("ok locks")
			began := time.Now()
			blocker := a.lock(1)
			a.lock(2)
			if o := a.waitForLocks(impatientDoctor, "nothing is waiting now for the locks of 2 sessions"); o.code != 0 {
				t.Errorf("sessions that block nobody are a problem:\n%s", o.stdout)
			}

			updated := a.update(1)
			o := a.waitForLocks(impatientDoctor, "and blocks others")
			problems := lockProblems(o)
			if o.code != cli.ExitProblems || len(problems) != 1 || !strings.HasPrefix(problems[0].Detail, fmt.Sprintf("session %d of ", blocker)) {
				t.Fatalf("want only session %d; exit code %d:\n%s", blocker, o.code, o.stdout)
			}
			if o.contains("hunter2") {
				t.Errorf("doctor prints a statement:\n%s", o.stdout)
			}
			if o := a.try("doctor --json"); len(lockProblems(o)) > 0 && time.Since(began) < time.Minute {
				t.Errorf("a young session is listed:\n%s", o.stdout)
			}
			other := newAccounts(t, kind)
			other.run(0, impatientDoctor).has("ok locks")

			_, statement, _ := strings.Cut(problems[0].Remedy, ": ")
			a.exec(statement)
			harness.Must(t, testwait.Receive(t, "the update", updated))
		})
	}
}

func TestDoctorFindsASharedLock(t *testing.T) {
	t.Parallel()
	a := newAccounts(t, "mariadb")
	tx := a.db.Begin()
	t.Cleanup(func() { tx.Rollback() })
	session := harness.Int(t, tx, "SELECT CONNECTION_ID() FROM accounts WHERE id = 1 LOCK IN SHARE MODE")
	a.update(1)
	o := a.waitForLocks(impatientDoctor, fmt.Sprintf("KILL %d;", session))
	if harness.Mentions(harness.Strings(t, a.db, "SELECT version()"), "MariaDB") {
		o.has("may block others")
	}
}

func TestDoctorIgnoresAWaitForASharedLockInAnotherDatabase(t *testing.T) {
	t.Parallel()
	ours, theirs := newAccounts(t, "mariadb"), newAccounts(t, "mariadb")
	for _, a := range []accounts{ours, theirs} {
		tx := a.db.Begin()
		t.Cleanup(func() { tx.Rollback() })
		harness.Int(t, tx, "SELECT id FROM accounts WHERE id = 1 LOCK IN SHARE MODE")
	}
	theirs.update(1)
	theirs.waitForLocks(impatientDoctor, "KILL")
	ours.waitForLocks(impatientDoctor, "nothing is waiting now")
}

func TestDoctorSaysThatPostgresTracksNoSessions(t *testing.T) {
	t.Parallel()
	s := shell{t: t, dsn: harness.WithSetting(t, harness.NewPostgres(t), "track_activities", "off")}
	s.run(0, "migrate up")
	s.run(0, "doctor").has("info locks", "track_activities is off")
}

func TestDoctorSaysThatMySQLHidesLockWaits(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server := testenv.StartMySQL(t, "performance-schema=OFF")
	s := shell{t: t, dsn: server.DSN + "mysql"}
	s.run(0, "migrate up --schema shop")
	s.run(0, "doctor --schema shop").has("info locks", "performance_schema is off")
}

func TestDoctorListsALockAfterAMinute(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	a := newAccounts(t, "postgres")
	a.lock(1)
	a.update(1)
	time.Sleep(time.Minute)
	a.waitForLocks("doctor", "and blocks others")
}

func TestDoctorSaysThatItCannotSeeLocks(t *testing.T) {
	t.Parallel()
	const remark = "info locks this user lacks the privilege to see"
	t.Run("postgres", func(t *testing.T) {
		t.Parallel()
		a := newAccounts(t, "postgres")
		name := "cli_" + cap.NewID()[24:]
		a.exec("CREATE ROLE " + name + " LOGIN PASSWORD 'pw'")
		t.Cleanup(func() { a.exec("DROP OWNED BY " + name); a.exec("DROP ROLE " + name) })
		a.exec("GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO " + name)
		address, err := url.Parse(a.dsn)
		harness.Must(t, err)
		address.User = url.UserPassword(name, "pw")
		user := accounts{t: t, dsn: address.String(), kind: "postgres"}
		user.db = harness.OpenStore(t, "postgres", user.dsn, 2).DB()

		foreign := a.lock(1)
		a.update(1)
		a.waitForLocks(impatientDoctor, "and blocks others")
		user.run(0, impatientDoctor).has(remark, "other roles", "pg_read_all_stats")

		own := user.lock(2)
		updated := a.update(2)
		problems := lockProblems(user.waitForLocks(impatientDoctor, fmt.Sprintf("session %d of %s", own, name)))
		_, statement, _ := strings.Cut(problems[0].Remedy, ": ")
		user.exec(statement)
		harness.Must(t, testwait.Receive(t, "the update", updated))

		a.exec("GRANT pg_read_all_stats TO " + name)
		user.run(cli.ExitProblems, impatientDoctor).has(fmt.Sprintf("session %d of ", foreign))
		a.exec("REVOKE SELECT ON pg_stat_activity FROM PUBLIC") // in this database only
		user.run(0, impatientDoctor).has(remark, "pg_stat_activity")
	})
	t.Run("mariadb", func(t *testing.T) {
		t.Parallel()
		a := newAccounts(t, "mariadb")
		name := "cli_" + cap.NewID()[24:]
		cfg, err := mysqldriver.ParseDSN(a.dsn)
		harness.Must(t, err)
		users := name + "@'%', " + name + "@localhost"
		a.exec("CREATE USER " + name + "@'%' IDENTIFIED BY 'pw', " + name + "@localhost IDENTIFIED BY 'pw'")
		t.Cleanup(func() { a.exec("DROP USER " + users) })
		a.exec("GRANT SELECT, INSERT, UPDATE, DELETE ON " + cfg.DBName + ".* TO " + users)
		user := shell{t: t, dsn: "mysql://" + name + ":pw@" + cfg.Addr + "/" + cfg.DBName}

		a.lock(1)
		a.update(1)
		a.waitForLocks(impatientDoctor, "and blocks others")
		user.run(0, impatientDoctor).has(remark, "PROCESS")
		a.exec("GRANT PROCESS ON *.* TO " + users)
		if !harness.Mentions(harness.Strings(t, a.db, "SELECT version()"), "MariaDB") {
			user.run(0, impatientDoctor).has(remark, "performance_schema.data_lock_waits")
			a.exec("GRANT SELECT ON performance_schema.data_lock_waits TO " + users)
		}
		user.waitForLocks(impatientDoctor, "and blocks others")
	})
}

func TestDoctorPassesWhereItCannotCheckLocks(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"sqlite", harness.MongoDB} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			startService(t, kind, newQueue()).run(0, "doctor").has("ok locks does not apply")
		})
	}
	t.Run("a server with other system functions", func(t *testing.T) {
		t.Parallel()
		a := newAccounts(t, "postgres")
		a.exec("ALTER FUNCTION pg_blocking_pids RENAME TO missing") // in this database only
		a.run(0, "doctor").has("info locks the server does not show its idle transactions")
	})
}

// stall begins a statement that locks row 1 and then waits for its client. It returns the session's id.
func (a accounts) stall() int {
	a.t.Helper()
	if a.kind == "mariadb" {
		tx := a.db.Begin()
		a.t.Cleanup(func() { tx.Rollback() })
		session := harness.Int(a.t, tx, "SELECT CONNECTION_ID() FROM accounts WHERE id = 1 FOR UPDATE")
		rows, err := tx.Raw("SELECT REPEAT('x', 100000) FROM seq_1_to_100000").Rows() //nolint:rowserrcheck // they stay unread
		harness.Must(a.t, err)
		a.t.Cleanup(func() { _ = rows.Close() })
		return session
	}
	conn, err := pgconn.Connect(a.t.Context(), a.dsn)
	harness.Must(a.t, err)
	session := int(conn.PID())
	harness.Must(a.t, conn.Exec(a.t.Context(), "BEGIN; SELECT FROM accounts WHERE id = 1 FOR UPDATE").Close())
	conn.Frontend().SendQuery(&pgproto3.Query{String: "COPY accounts FROM STDIN"})
	harness.Must(a.t, conn.Frontend().Flush())
	a.t.Cleanup(func() { _ = conn.Conn().Close() })
	return session
}

func TestDoctorListsAStatementThatWaitsForItsClient(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"postgres", "mariadb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			a := newAccounts(t, kind)
			blocker := a.stall()
			updated := a.update(1)
			problems := lockProblems(a.waitForLocks(impatientDoctor, "waits for its client in a statement"))
			if len(problems) != 1 || !strings.HasPrefix(problems[0].Detail, fmt.Sprintf("session %d of ", blocker)) {
				t.Fatalf("got %v, want only session %d", problems, blocker)
			}
			_, statement, _ := strings.Cut(problems[0].Remedy, ": ")
			a.exec(statement)
			harness.Must(t, testwait.Receive(t, "the update", updated))
		})
	}
}
