package recovery

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/transport/memqueue"
)

// login is what a hook gives each new connection. An empty field keeps the value of the DSN.
type login struct {
	user, database string
	readOnly       bool // only on MariaDB
}

// switchable is a store whose hook can be changed.
type switchable struct {
	*gormstore.Store

	pool     *sql.DB
	login    atomic.Pointer[login]
	connects atomic.Int64
}

const temporaryPassword = "temporary"

func (s *switchable) configurePostgres(_ context.Context, c *pgx.ConnConfig) error {
	s.connects.Add(1)
	l := s.login.Load()
	if l.user != "" {
		c.User = l.user
		c.Password = temporaryPassword
	}
	if l.database != "" {
		c.Database = l.database
	}
	return nil
}

func (s *switchable) configureMySQL(_ context.Context, c *mysqldriver.Config) error {
	s.connects.Add(1)
	l := s.login.Load()
	if l.user != "" {
		c.User = l.user
		c.Passwd = temporaryPassword
	}
	if l.readOnly {
		c.Params["tx_read_only"] = "1"
	}
	return nil
}

// openSwitchable opens a store of the kind "postgres", "mariadb" or "pgx". The pool of the last has a short lifetime.
func openSwitchable(t *testing.T, kind, dsn string, first login) *switchable {
	t.Helper()
	s := &switchable{}
	s.login.Store(&first)
	var err error
	switch kind {
	case "postgres":
		s.Store, err = postgres.Open(dsn, postgres.Config{BeforeConnect: s.configurePostgres})
	case "mariadb":
		s.Store, err = mysql.Open(dsn, mysql.Config{BeforeConnect: s.configureMySQL})
	default:
		cfg, err := pgxpool.ParseConfig(dsn)
		harness.Must(t, err)
		cfg.BeforeConnect = s.configurePostgres
		cfg.MaxConnLifetime = shortLifetime
		pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
		harness.Must(t, err)
		t.Cleanup(pool.Close)
		s.Store = pgxstore.New(pool, pgxstore.Config{})
	}
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, s.Close()) })
	s.pool, err = s.DB().DB()
	harness.Must(t, err)
	return s
}

// temporaryUser creates a user as Vault does, and returns the function that revokes it.
func temporaryUser(t *testing.T, kind string, admin *gormstore.Store) (name string, revoke func()) {
	t.Helper()
	name = "v_" + strings.ToLower(rand.Text()[:16])
	exec := func(statement string) { harness.Must(t, admin.DB().Exec(statement).Error) }
	if kind == "postgres" {
		exec("CREATE ROLE " + name + " LOGIN PASSWORD '" + temporaryPassword + "'")
		exec("GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO " + name)
	} else { // an open session keeps the privileges that were granted on a whole database
		exec("CREATE USER " + name + " IDENTIFIED BY '" + temporaryPassword + "'")
		for _, table := range harness.Strings(t, admin.DB(), "SHOW TABLES") {
			exec("GRANT SELECT, INSERT, UPDATE, DELETE ON " + table + " TO " + name)
		}
	}
	revoked := false
	revoke = func() {
		if revoked {
			return
		}
		revoked = true
		if kind == "postgres" {
			exec("DROP OWNED BY " + name)
		}
		exec("DROP USER " + name)
	}
	t.Cleanup(revoke)
	return name, revoke
}

func migrated(t *testing.T, kind, dsn string) *gormstore.Store {
	t.Helper()
	store := harness.OpenStore(t, kind, dsn, 0)
	harness.Must(t, store.Migrate(t.Context()))
	return store
}

// openSessions leaves n idle connections in the pool.
func (s *switchable) openSessions(t *testing.T, n int) {
	t.Helper()
	for range n {
		conn, err := s.pool.Conn(t.Context())
		harness.Must(t, err)
		defer func() { harness.Must(t, conn.Close()) }()
	}
}

// wantWritableSessions checks that n connections at once can write.
func (s *switchable) wantWritableSessions(t *testing.T, n int) {
	t.Helper()
	for range n {
		conn, err := s.pool.Conn(t.Context())
		harness.Must(t, err)
		defer func() { harness.Must(t, conn.Close()) }()
		_, err = conn.ExecContext(t.Context(), "DELETE FROM cap_published WHERE 1 = 0")
		harness.Must(t, err)
	}
}

func TestPoolReconnectsWhenItsUserIsDropped(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"postgres", "mariadb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			dsn := harness.NewDSN(t, kind)
			admin := migrated(t, kind, dsn)
			first, revoke := temporaryUser(t, kind, admin)
			second, _ := temporaryUser(t, kind, admin)
			s := openSwitchable(t, kind, dsn, login{user: first})
			var seen harness.Journal
			bus := harness.StartBus(t, s.Store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", seen.Handle)))
			seen.WaitFor(t, harness.PublishRange(t, bus, "t", 0, 3))
			harness.WaitIdle(t, admin.DB())
			s.openSessions(t, 10)

			s.login.Store(&login{user: second})
			revoke()
			testwait.Eventually(t, "a message is published", func() bool { return bus.Publish(t.Context(), cap.NoTx, "t", "after") == nil })
			seen.WaitFor(t, []string{"after"})
			s.wantWritableSessions(t, 10)
		})
	}
}

func TestOnlyARefusalOfTheBusReplacesConnections(t *testing.T) {
	t.Parallel()
	dsn := harness.NewPostgres(t)
	admin := migrated(t, "postgres", dsn)
	user, _ := temporaryUser(t, "postgres", admin)
	harness.Must(t, admin.DB().Exec("CREATE TABLE secrets (n integer)").Error)
	s := openSwitchable(t, "postgres", dsn, login{user: user})
	if _, err := s.pool.ExecContext(t.Context(), "DELETE FROM secrets"); err == nil {
		t.Fatal("the user may delete the secrets")
	}
	s.wantWritableSessions(t, 1)
	if n := s.connects.Load(); n != 1 {
		t.Errorf("%d connections were opened after the application was refused, want 1", n)
	}

	address, err := url.Parse(dsn)
	harness.Must(t, err)
	address.User = url.UserPassword(user, temporaryPassword)
	unhooked := harness.OpenStore(t, "postgres", address.String(), 1)
	session := harness.Int(t, unhooked.DB(), "SELECT pg_backend_pid()")
	harness.Must(t, admin.DB().Exec("REVOKE INSERT ON cap_instances FROM "+user).Error)
	if _, err := unhooked.Join(t.Context(), storage.Instance{Box: storage.Outbox, Version: "v1", Lease: time.Hour}); err == nil {
		t.Fatal("the user may join")
	}
	if harness.Int(t, unhooked.DB(), "SELECT pg_backend_pid()") != session {
		t.Error("a pool without a hook has replaced its connection")
	}
}

func TestSessionsThatHaveBegunReadOnlyAreReplaced(t *testing.T) {
	t.Parallel()
	dsn := harness.NewDSN(t, "mariadb")
	migrated(t, "mariadb", dsn)
	s := openSwitchable(t, "mariadb", dsn, login{})
	s.pool.SetMaxIdleConns(0) // closes the first session
	s.pool.SetMaxIdleConns(10)
	s.login.Store(&login{readOnly: true})
	s.openSessions(t, 5)
	inUse, err := s.pool.Conn(t.Context())
	harness.Must(t, err)

	s.login.Store(&login{})
	if _, err := s.pool.ExecContext(t.Context(), "DELETE FROM cap_published"); err == nil {
		t.Fatal("a read-only session has written")
	}
	harness.Must(t, inUse.Close())
	s.wantWritableSessions(t, 5)
}

func TestWriteInAReadOnlyTransactionReplacesNoSession(t *testing.T) {
	t.Parallel()
	dsn := harness.NewDSN(t, "mariadb")
	migrated(t, "mariadb", dsn)
	s := openSwitchable(t, "mariadb", dsn, login{})
	s.openSessions(t, 5)
	before := s.connects.Load()
	tx, err := s.pool.BeginTx(t.Context(), &sql.TxOptions{ReadOnly: true})
	harness.Must(t, err)
	if _, err := tx.ExecContext(t.Context(), "DELETE FROM cap_published"); err == nil {
		t.Error("a read-only transaction has written")
	}
	harness.Must(t, tx.Rollback())
	s.wantWritableSessions(t, 5)
	if opened := s.connects.Load() - before; opened > 0 {
		t.Errorf("%d connections were replaced", opened)
	}
}

const shortLifetime = 200 * time.Millisecond

// copyOf returns a database with the instances of the given one, and its name.
func copyOf(t *testing.T, original *gormstore.Store) (store *gormstore.Store, name string) {
	t.Helper()
	store = migrated(t, "postgres", harness.NewPostgres(t))
	rows := harness.Strings(t, original.DB(), "SELECT json_agg(i)::text FROM cap_instances i")[0]
	harness.Must(t, store.DB().Exec("INSERT INTO cap_instances SELECT * FROM json_populate_recordset(NULL::cap_instances, ?::json)", rows).Error)
	return store, harness.Strings(t, store.DB(), "SELECT current_database()")[0]
}

// instancesIn changes with each heartbeat.
func instancesIn(t *testing.T, store *gormstore.Store) string {
	t.Helper()
	return harness.Strings(t, store.DB(), "SELECT string_agg(i::text, ' ' ORDER BY i::text) FROM cap_instances i")[0]
}

func TestHeartbeatsFollowThePoolToACopy(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"postgres", "pgx"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			dsn := harness.NewPostgres(t)
			original := migrated(t, "postgres", dsn)
			s := openSwitchable(t, kind, dsn, login{})
			s.pool.SetConnMaxLifetime(shortLifetime)
			member, err := s.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Hour})
			harness.Must(t, err)
			harness.Must(t, member.Beat(t.Context()))
			copied, name := copyOf(t, original)
			before := instancesIn(t, copied)

			s.login.Store(&login{database: name})
			testwait.Eventually(t, "a heartbeat reaches the copy", func() bool {
				harness.Must(t, s.pool.PingContext(t.Context()))
				harness.Must(t, member.Beat(t.Context()))
				return instancesIn(t, copied) != before
			})
		})
	}
}

func TestHeartbeatsKeepAnExpiredConnectionWhileNewOnesAreRefused(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"postgres", "pgx"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			dsn := harness.NewPostgres(t)
			migrated(t, "postgres", dsn)
			s := openSwitchable(t, kind, dsn, login{})
			s.pool.SetConnMaxLifetime(shortLifetime)
			member, err := s.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Hour})
			harness.Must(t, err)
			harness.Must(t, member.Beat(t.Context()))
			expiry := time.Now().Add(shortLifetime)

			s.login.Store(&login{database: "missing"})
			testwait.Eventually(t, "the connections expire", func() bool { return time.Now().After(expiry) && s.pool.PingContext(t.Context()) != nil })
			harness.Must(t, member.Beat(t.Context()))
		})
	}
}

// The pool loses its connections without a lifetime here, so only the lease shows that it has moved.
func TestTakeoversResumeAfterThePoolHasMovedToACopy(t *testing.T) {
	t.Parallel()
	dsn := harness.NewPostgres(t)
	original := migrated(t, "postgres", dsn)
	s := openSwitchable(t, "postgres", dsn, login{})
	member, err := s.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: harness.ShortLease})
	harness.Must(t, err)
	harness.Must(t, member.Beat(t.Context()))
	_, name := copyOf(t, original)
	s.login.Store(&login{database: name})
	s.pool.SetMaxIdleConns(0)

	takeOver := func() error {
		harness.Must(t, member.Beat(t.Context()))
		_, err := member.TakeOver(t.Context(), storage.Query{Lanes: []storage.Lane{{Group: "g", Subscriber: "t", Limit: 1}}})
		return err
	}
	testwait.Eventually(t, "the lease runs out on the copy", func() bool { return errors.Is(takeOver(), storage.ErrLost) })
	testwait.Eventually(t, "a takeover works again", func() bool { return takeOver() == nil })
}
