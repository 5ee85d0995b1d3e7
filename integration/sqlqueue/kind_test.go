package sqlqueue_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"net/url"
	"strings"
	"testing"

	mydriver "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/mysqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

// kind is a kind of database, and what tests say to it in its own way.
type kind struct {
	name   string
	driver sqlqueue.Driver
	sql    string // the name of its driver in database/sql

	hour      string   // added to a moment
	foreign   []string // a message with headers that cannot be read, for the only group
	commit    string   // what a driver says, and nothing else
	cut       string   // the numbers of all other connections to the database
	kill      string   // %d is the number
	waiting   string   // how many statements in the database have waited for a row for two seconds
	hold      []string // sends of topic a.slow wait, in the middle, for whoever has the lock
	lock      string   // takes the lock of hold, unlock gives it back
	unlock    string
	lockWaits string // how many wait for it

	lockTable   []string // polls wait until unlockTable
	unlockTable string

	dawdle string // a send takes up to 60 ms more between its statements and its commit; one in eight, on MariaDB of its deliveries, rolls it back
}

func postgres() kind {
	return kind{
		name: "postgres", driver: pgqueue.Driver(), sql: "pgx",
		hour: "interval '1 hour'",
		foreign: []string{`WITH m AS (INSERT INTO cap_queue_messages (topic, message_id, headers, body, groups)
			SELECT 'a.b', 'foreign', 'no json', 'body', ARRAY[id] FROM cap_queue_groups RETURNING seq, groups)
			INSERT INTO cap_queue_deliveries (group_id, seq, size) SELECT groups[1], seq, 4 FROM m`},
		commit: "COMMIT\x00", // polls set "synchronous_commit"
		cut: `SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()
			AND application_name = current_setting('application_name')`,
		kill: `SELECT pg_terminate_backend(%d)`,
		waiting: `SELECT count(*) FROM pg_stat_activity
			WHERE datname = current_database() AND wait_event_type = 'Lock' AND state_change < clock_timestamp() - interval '2 s'`,
		hold: []string{
			`CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF NEW.topic = 'a.slow' THEN PERFORM pg_advisory_xact_lock(1); END IF; RETURN NULL; END $$`,
			`CREATE TRIGGER hold AFTER INSERT ON cap_queue_messages FOR EACH ROW EXECUTE FUNCTION hold()`,
		},
		lockTable: []string{`BEGIN`, `LOCK TABLE cap_queue_deliveries`}, unlockTable: `ROLLBACK`,
		lock: `SELECT pg_advisory_lock(1)`, unlock: `SELECT pg_advisory_unlock(1)`,
		lockWaits: `SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted AND
			database = (SELECT oid FROM pg_database WHERE datname = current_database())`,
		dawdle: `CREATE FUNCTION dawdle() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			PERFORM pg_sleep(random() * 0.06); IF random() < 0.125 THEN RAISE EXCEPTION 'rolled back'; END IF; RETURN NULL; END $$;
			CREATE TRIGGER dawdle AFTER INSERT ON cap_queue_messages FOR EACH STATEMENT EXECUTE FUNCTION dawdle()`,
	}
}

// processlist: MySQL runs the one comment and MariaDB the other. MySQL's tables in
// information_schema cannot be read while a statement with bytes runs that are no text.
const processlist = "/*!80022 performance_schema.*//*M! information_schema.*/processlist"

// mariaDB is MySQL, too.
func mariaDB() kind {
	return kind{
		name: "mariadb", driver: mysqlqueue.Driver(), sql: "mysql",
		hour: "3600000000",
		foreign: []string{
			"INSERT INTO cap_queue_messages (added_at, topic, message_id, headers, body, `groups`)" +
				" SELECT 0, 'a.b', 'foreign', 'no json', 'body', UNHEX(LPAD(HEX(id), 16, '0')) FROM cap_queue_groups",
			"INSERT INTO cap_queue_deliveries (group_id, seq, size, receiver, due_at) SELECT g.id, m.seq, 4, 0, 0 FROM cap_queue_groups g, cap_queue_messages m",
		},
		commit: "COMMIT",
		cut:    "SELECT id FROM " + processlist + " WHERE db = DATABASE() AND id <> CONNECTION_ID()",
		kill:   "KILL %d",
		// MariaDB shows an old innodb_trx for as long as it is read each 0.1 s.
		waiting: `SELECT /*!80022 COUNT(*) FROM performance_schema.data_lock_waits w JOIN performance_schema.threads t
			ON t.thread_id = w.requesting_thread_id WHERE t.processlist_db = DATABASE() AND t.processlist_time > 2 */
			/*M! SLEEP(0.15) + (SELECT COUNT(*) FROM information_schema.innodb_trx t JOIN information_schema.processlist p
			ON p.id = t.trx_mysql_thread_id
			WHERE p.db = DATABASE() AND t.trx_state = 'LOCK WAIT' AND t.trx_wait_started < NOW() - INTERVAL 2 SECOND) */`,
		hold: []string{`CREATE TRIGGER hold AFTER INSERT ON cap_queue_deliveries FOR EACH ROW BEGIN
			IF (SELECT topic FROM cap_queue_messages WHERE seq = NEW.seq) = 'a.slow' THEN
				DO GET_LOCK(DATABASE(), 60); DO RELEASE_LOCK(DATABASE()); END IF; END`},
		lockTable: []string{"LOCK TABLES cap_queue_deliveries WRITE"}, unlockTable: "UNLOCK TABLES",
		lock: "SELECT GET_LOCK(DATABASE(), 60)", unlock: "SELECT RELEASE_LOCK(DATABASE())",
		lockWaits: "SELECT COUNT(*) FROM " + processlist + " WHERE db = DATABASE() AND state = 'User lock'",
		dawdle: `CREATE TRIGGER dawdle AFTER INSERT ON cap_queue_deliveries FOR EACH ROW BEGIN
			DO SLEEP(RAND() * 0.06); IF RAND() < 0.125 THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'rolled back'; END IF; END`,
	}
}

// aged makes all messages an hour older.
func (k kind) aged() string { return `UPDATE cap_queue_messages SET added_at = added_at - ` + k.hour }

func kinds() []kind { return []kind{postgres(), mariaDB()} }

// onEach runs a test with each kind of database.
func onEach(t *testing.T, f func(*testing.T, kind)) {
	t.Helper()
	for _, k := range kinds() {
		t.Run(k.name, func(t *testing.T) {
			t.Parallel()
			f(t, k)
		})
	}
}

// inEachSchema is onEach with an empty schema.
func inEachSchema(t *testing.T, f func(t *testing.T, k kind, dsn string)) {
	t.Helper()
	onEach(t, func(t *testing.T, k kind) { t.Helper(); f(t, k, k.newSchema(t)) })
}

// kindOf is that of a DSN.
func kindOf(dsn string) kind {
	if strings.Contains(dsn, "@tcp(") {
		return mariaDB()
	}
	return postgres()
}

// serverDSN is the shared server, on which tests may create databases.
func (k kind) serverDSN(tb testing.TB) string {
	tb.Helper()
	if k.driver.Kind() == sqlqueue.MySQL {
		return testenv.MySQL(tb)
	}
	return testenv.Postgres(tb)
}

// newSchema is like newDatabase, but much cheaper on PostgreSQL.
func (k kind) newSchema(tb testing.TB) string {
	tb.Helper()
	if k.driver.Kind() == sqlqueue.MySQL {
		return k.newDatabase(tb)
	}
	server, name := k.serverDSN(tb), newName()
	run(tb, server, `CREATE SCHEMA `+name)
	tb.Cleanup(func() { run(tb, server, `DROP SCHEMA `+name+` CASCADE`) })
	return with(tb, server, "", "search_path="+name, "application_name="+name)
}

func newName() string { return "gocap_test_" + strings.ToLower(rand.Text()[:12]) }

// server starts one of its own, and returns the DSN of a database on it.
func (k kind) server(t *testing.T) (*testenv.Server, string) {
	t.Helper()
	if k.driver.Kind() == sqlqueue.MySQL {
		s := testenv.StartMariaDB(t)
		run(t, s.DSN, "CREATE DATABASE shop")
		return s, inDatabase(t, s.DSN, "shop")
	}
	s := testenv.StartPostgres(t)
	return s, s.DSN
}

// newDatabase makes a database that is dropped after the test, and returns its DSN.
func (k kind) newDatabase(tb testing.TB) string {
	tb.Helper()
	name := newName()
	run(tb, k.serverDSN(tb), `CREATE DATABASE `+name)
	tb.Cleanup(func() { run(tb, k.serverDSN(tb), `DROP DATABASE `+name+k.pick(" WITH (FORCE)", "")) })
	return inDatabase(tb, k.serverDSN(tb), name)
}

func inDatabase(tb testing.TB, dsn, name string) string {
	tb.Helper()
	if kindOf(dsn).driver.Kind() == sqlqueue.PostgreSQL {
		return with(tb, dsn, "/"+name)
	}
	return changed(tb, dsn, func(c *mydriver.Config) { c.DBName = name })
}

// isMariaDB is false for MySQL.
func isMariaDB(tb testing.TB) bool {
	tb.Helper()
	return number(tb, db(tb, mariaDB().serverDSN(tb)), "SELECT VERSION() LIKE '%MariaDB%'") == 1
}

// isolationVariable is what MariaDB, or MySQL, calls it.
func isolationVariable(tb testing.TB) string {
	tb.Helper()
	if isMariaDB(tb) {
		return "tx_isolation"
	}
	return "transaction_isolation"
}

// changed is a DSN of MySQL with something changed.
func changed(tb testing.TB, dsn string, change func(*mydriver.Config)) string {
	tb.Helper()
	c, err := mydriver.ParseDSN(dsn)
	must(tb, err)
	change(c)
	return c.FormatDSN()
}

// through returns a DSN that goes to the address that f makes of its own.
func through(tb testing.TB, dsn string, f func(addr string) string) string {
	tb.Helper()
	if kindOf(dsn).driver.Kind() == sqlqueue.MySQL {
		return changed(tb, dsn, func(c *mydriver.Config) { c.Addr = f(c.Addr) })
	}
	u, err := url.Parse(dsn)
	must(tb, err)
	u.Host = f(u.Host)
	return u.String()
}

// cut ends all connections to a database.
func cut(tb testing.TB, dsn string) {
	tb.Helper()
	k := kindOf(dsn)
	d := db(tb, dsn)
	rows, err := d.QueryContext(tb.Context(), k.cut)
	must(tb, err)
	defer rows.Close()
	var all []string
	for rows.Next() {
		var id string
		must(tb, rows.Scan(&id))
		all = append(all, id)
	}
	must(tb, rows.Err())
	for _, id := range all {
		_, _ = d.ExecContext(tb.Context(), strings.ReplaceAll(k.kill, "%d", id)) // it may have gone
	}
}

// number is what a query finds.
func number(tb testing.TB, d interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}, query string,
) int {
	tb.Helper()
	var n int
	must(tb, d.QueryRowContext(tb.Context(), query).Scan(&n))
	return n
}
