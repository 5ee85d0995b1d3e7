package brokers

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"net"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/mysqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

type dialFunc = func(ctx context.Context, kind, addr string) (net.Conn, error)

func queueOn(t *testing.T, driver sqlqueue.Driver, db *sql.DB) transport.Transport {
	t.Helper()
	db.SetMaxOpenConns(10)
	tr := sqlqueue.New(sqlqueue.Config{Driver: driver, DB: db})
	t.Cleanup(func() { harness.Must(t, tr.Close()) })
	return tr
}

func openPostgres(t *testing.T, dsn string, dial dialFunc) *sql.DB {
	t.Helper()
	cfg, err := pgx.ParseConfig(dsn)
	harness.Must(t, err)
	cfg.DialFunc = dial
	db := stdlib.OpenDB(*cfg)
	t.Cleanup(func() { _ = db.Close() }) // the server may have been killed
	return db
}

func openMariaDB(t *testing.T, dsn string, dial dialFunc) *sql.DB {
	t.Helper()
	cfg, err := mysql.ParseDSN(dsn)
	harness.Must(t, err)
	cfg.Logger = &mysql.NopLogger{}
	if dial != nil {
		cfg.DialFunc = closingAfterTheTest(t, dial)
	}
	connector, err := mysql.NewConnector(cfg)
	harness.Must(t, err)
	db := sql.OpenDB(connector)
	t.Cleanup(func() { _ = db.Close() }) // the server may have been killed
	return db
}

// closingAfterTheTest stands in for the timeout that an application's own pool needs. The driver's COMMIT
// ignores its context, so a silent cut at that moment would otherwise leave it waiting for ever.
func closingAfterTheTest(t *testing.T, dial dialFunc) dialFunc {
	t.Helper()
	ended, end := context.WithCancel(context.WithoutCancel(t.Context()))
	t.Cleanup(end)
	return func(ctx context.Context, kind, addr string) (net.Conn, error) {
		conn, err := dial(ctx, kind, addr)
		if err == nil {
			context.AfterFunc(ended, func() { _ = conn.Close() })
		}
		return conn, err
	}
}

func postgresOpener(t *testing.T, dsn string) opener {
	t.Helper()
	return func(n *network) transport.Transport {
		return queueOn(t, pgqueue.Driver(), openPostgres(t, dsn, n.dial))
	}
}

func mariaDBOpener(t *testing.T, dsn string) opener {
	t.Helper()
	return func(n *network) transport.Transport {
		return queueOn(t, mysqlqueue.Driver(), openMariaDB(t, dsn, n.dial))
	}
}

func execAll(t *testing.T, db *sql.DB, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		_, err := db.ExecContext(context.WithoutCancel(t.Context()), statement)
		harness.Must(t, err)
	}
}

func waitForRow(t *testing.T, db *sql.DB, query string) {
	t.Helper()
	testwait.Eventually(t, query, func() bool { return db.QueryRowContext(t.Context(), query).Scan(new(int)) == nil })
}

// foreignRows sends as a Watermill publisher would: nothing else writes the queue's tables.
func foreignRows(t *testing.T, open opener) (transport.Transport, func(rawMessage) bool) {
	t.Helper()
	other := open(nil)
	return open(nil), func(m rawMessage) bool {
		headers := map[string]string{}
		for _, h := range m.headers {
			headers[h[0]] = h[1]
		}
		id := cmp.Or(headers[transport.HeaderID], cap.NewID())
		return other.Send(t.Context(), []*transport.Message{{ID: id, Topic: "order.placed", Headers: headers, Body: m.body}})[0] == nil
	}
}

// postgresFixture is never full, because PostgreSQL has no limit other than the disk.
func postgresFixture() fixture {
	plain := func(t *testing.T) opener { t.Helper(); return postgresOpener(t, harness.NewPostgres(t)) }
	return fixture{
		name: "sqlqueue-postgres", plain: plain, restricted: restrictedPostgres, cluster: postgresFailover, rotating: rotatingPostgres,
		vanishing: vanishingPostgres,
		foreign: func(t *testing.T) (transport.Transport, func(rawMessage) bool) {
			t.Helper()
			return foreignRows(t, plain(t))
		},
	}
}

func restrictedPostgres(t *testing.T) (publisher, consumer transport.Transport) {
	t.Helper()
	role := uniqueName()
	harness.ExecPostgres(t, testenv.Postgres(t), "CREATE ROLE "+role+" LOGIN PASSWORD 'test'")
	t.Cleanup(func() { harness.ExecPostgres(t, testenv.Postgres(t), "DROP ROLE "+role) })
	dsn := harness.NewPostgres(t)
	harness.Must(t, postgresOpener(t, dsn)(nil).Check(t.Context())) // the owner creates the tables
	harness.ExecPostgres(t, dsn, "REVOKE ALL ON SCHEMA public FROM PUBLIC; GRANT USAGE ON SCHEMA public TO "+role+
		"; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO "+role)
	u, err := url.Parse(dsn)
	harness.Must(t, err)
	u.User = url.UserPassword(role, "test")
	open := postgresOpener(t, u.String())
	return open(nil), open(nil)
}

// postgresFailover promotes a synchronous standby, which clients find by target_session_attrs.
func postgresFailover(t *testing.T) (opener, []func()) {
	t.Helper()
	primary := testenv.StartPostgres(t)
	standby := testenv.StartPostgresStandby(t, primary)
	admin := openPostgres(t, primary.DSN, (*network)(nil).dial)
	execAll(t, admin, "ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
	waitForRow(t, admin, "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'")
	// Commits wait for the standby only after the checkpointer has read the setting.
	execAll(t, admin, "CHECKPOINT")
	dsn := strings.Replace(primary.DSN, primary.Addr, primary.Addr+","+standby.Addr, 1) + "&target_session_attrs=read-write"
	return postgresOpener(t, dsn), []func(){func() {
		harness.Must(t, primary.Kill())
		harness.ExecPostgres(t, standby.DSN, "SELECT pg_promote()")
	}}
}

func mariaDBFixture() fixture {
	plain := func(t *testing.T) opener { t.Helper(); return mariaDBOpener(t, harness.NewMariaDB(t).FormatDSN()) }
	return fixture{
		name: "sqlqueue-mariadb", plain: plain, restricted: restrictedMariaDB, cluster: mariaDBFailover, rotating: rotatingMariaDB,
		vanishing: vanishingMariaDB,
		small: func(t *testing.T) opener {
			t.Helper()
			server := testenv.StartMariaDB(t, "innodb-file-per-table=0", "innodb-data-file-path=ibdata1:12M:autoextend:max:20M", "innodb-autoextend-increment=1")
			execAll(t, openMariaDB(t, server.DSN, nil), "CREATE DATABASE queue")
			return mariaDBOpener(t, server.DSN+"queue")
		},
		foreign: func(t *testing.T) (transport.Transport, func(rawMessage) bool) {
			t.Helper()
			return foreignRows(t, plain(t))
		},
	}
}

func restrictedMariaDB(t *testing.T) (publisher, consumer transport.Transport) {
	t.Helper()
	cfg := harness.NewMariaDB(t)
	harness.Must(t, mariaDBOpener(t, cfg.FormatDSN())(nil).Check(t.Context())) // the owner creates the tables
	admin := openMariaDB(t, cfg.FormatDSN(), nil)
	cfg.User, cfg.Passwd = uniqueName(), "test"
	execAll(t, admin, "CREATE USER "+cfg.User+" IDENTIFIED BY 'test'", "GRANT SELECT, INSERT, UPDATE, DELETE ON "+cfg.DBName+".* TO "+cfg.User)
	t.Cleanup(func() { execAll(t, admin, "DROP USER "+cfg.User) })
	open := mariaDBOpener(t, cfg.FormatDSN())
	return open(nil), open(nil)
}

// mariaDBFailover promotes a semi-synchronous replica, and moves the address to it.
func mariaDBFailover(t *testing.T) (opener, []func()) {
	t.Helper()
	primary := testenv.StartMariaDB(t, "server-id=1", "log-bin=binlog", "sync-binlog=1", "binlog-format=ROW",
		"rpl-semi-sync-master-enabled=1", "rpl-semi-sync-master-wait-point=AFTER_SYNC", "rpl-semi-sync-master-timeout=3600000")
	replica := testenv.StartMariaDB(t, "server-id=2", "rpl-semi-sync-slave-enabled=1")
	host, port, err := net.SplitHostPort(primary.Addr)
	harness.Must(t, err)
	first, second := openMariaDB(t, primary.DSN, nil), openMariaDB(t, replica.DSN, nil)
	execAll(t, second, fmt.Sprintf("CHANGE MASTER TO MASTER_HOST = '%s', MASTER_PORT = %s, MASTER_USER = 'root'", host, port), "START SLAVE")
	execAll(t, first, "CREATE DATABASE queue") // it waits for the replica
	var address atomic.Pointer[string]
	address.Store(&primary.Addr)
	open := func(n *network) transport.Transport {
		dial := func(ctx context.Context, kind, _ string) (net.Conn, error) { return n.dial(ctx, kind, *address.Load()) }
		return queueOn(t, mysqlqueue.Driver(), openMariaDB(t, primary.DSN+"queue", dial))
	}
	return open, []func(){func() {
		harness.Must(t, primary.Kill())
		execAll(t, second, "STOP SLAVE IO_THREAD")
		waitForRow(t, second, "SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Slave has read all relay log%'")
		execAll(t, second, "STOP SLAVE")
		address.Store(&replica.Addr)
	}}
}
