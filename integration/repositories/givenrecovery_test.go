package repositories

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/stdlib"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
)

// These tests concern timeouts, recovered errors and wrappers around the transaction that application code gets.

func TestAfterCommitMayReadAResultOfItsTransaction(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		ctx := s.Context()
		done := make(chan error, 1)
		changed := make(chan int64, 1)
		go func() {
			done <- s.inTx(func(ctx context.Context, tx *sql.Tx) error {
				result, err := tx.ExecContext(ctx, "INSERT INTO items VALUES (1)")
				return errors.Join(err, cap.AfterCommit(ctx, func(context.Context) {
					n, _ := result.RowsAffected()
					changed <- n
				}), tx.Commit())
			})(ctx)
		}()
		harness.Must(s.T, testwait.Receive(s.T, "the commit", done))
		if n := testwait.Receive(s.T, "the function", changed); n != 1 {
			s.Errorf("%d rows, want 1", n)
		}
	}, "sqlite", "own pgx")
}

func TestTransactionThatHasTimedOutIsNotTheCallersAnyMore(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		timeOut := func() {
			ctx, cancel := context.WithTimeout(s.Context(), 100*time.Millisecond)
			defer cancel()
			s.refused("the request", s.gorm.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return tx.Exec("SELECT pg_sleep(5)").Error }), "")
		}
		for n := range 5 {
			timeOut()
			if err := s.bus.JoinTx(s.Context(), func(ctx context.Context, _ cap.Tx) error { return insert(ctx, s.sql, n) }); err != nil {
				s.Errorf("JoinTx: %v", err)
			}
			timeOut()
			called := false
			harness.Must(s.T, cap.AfterCommit(s.Context(), func(context.Context) { called = true }))
			if !called {
				s.Error("AfterCommit has dropped its function")
			}
		}
	}, "postgres", "own pq")
}

// hiddenTx has its transaction in a field, as that of ent does.
type hiddenTx struct{ tx *sql.Tx }

func (h *hiddenTx) Commit() error   { return h.tx.Commit() }
func (h *hiddenTx) Rollback() error { return h.tx.Rollback() }

func (h *hiddenTx) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	return h.tx.ExecContext(ctx, query, args...)
}

func TestPublishInAWrapperOfTheGivenTransaction(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		s.commits("SQLHandle", withSQLTx(func(ctx context.Context, tx *sql.Tx) error {
			return errors.Join(insert(ctx, tx, 1), s.bus.Publish(ctx, &hiddenTx{tx}, "insert", 2))
		}), 1, 2)
	}, "sqlite", "own sqlite")
}

func TestCompoundStatementIsNoCommit(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		s.commits("Handle", withTx(func(_ context.Context, tx *gorm.DB) error {
			return tx.Exec("BEGIN NOT ATOMIC INSERT INTO items VALUES (1); INSERT INTO items VALUES (2); END").Error
		}), 1, 2)
	}, "mariadb", "own mariadb")
}

func TestTimeoutInterruptsAStatementWithoutContextOnLibPQ(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		result := make(chan error, 1)
		slow := withSQLTx(func(_ context.Context, tx *sql.Tx) error {
			_, err := tx.Exec("SELECT pg_sleep(3600)") //nolint:noctx // the transaction has one
			result <- err
			return err
		})
		s.start(harness.Subscribe("slow", func(ctx context.Context, _ int) error { return slow(ctx) },
			subscribe.FailedRetryCount(1), subscribe.Timeout(2*time.Second)))
		harness.Must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "slow", 0))
		s.refused("the statement", testwait.Receive(s.T, "its end", result), "")
	}, "own pq")
}

func TestSavepointRecoversFromADeadlockOnPostgres(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		harness.Must(s.T, s.bus.JoinTx(s.Context(), func(_ context.Context, tx cap.Tx) error {
			db := tx.(*gorm.DB)
			s.refused("the first try", db.Transaction(func(tx *gorm.DB) error { return tx.Exec("DO $$ BEGIN RAISE deadlock_detected; END $$").Error }), "40P01")
			return db.Transaction(creating(1))
		}))
		s.expect("JoinTx", "", 1)
	}, "postgres")
}

func TestSavepointRecoversFromACancelRequest(t *testing.T) {
	t.Parallel()
	cfg, err := pgx.ParseConfig(harness.NewPostgres(t))
	harness.Must(t, err)
	cfg.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: time.Minute}
	}
	pool := stdlib.OpenDB(*cfg)
	t.Cleanup(func() { harness.Must(t, pool.Close()) })
	s := &site{T: t, store: storeOn(t, gormpostgres.New(gormpostgres.Config{Conn: pool}))}
	s.prepare()
	s.start()
	s.handle("run", withTx(func(ctx context.Context, tx *gorm.DB) error {
		s.refused("the optional step", tx.Transaction(func(tx *gorm.DB) error {
			ctx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
			defer cancel()
			return tx.WithContext(ctx).Exec("SELECT pg_sleep(30)").Error
		}), "")
		return creating(1)(tx)
	}))
	s.expect("Handle", "", 1)
}

func TestTrackerWithoutAStoreAndGormsCacheOfStatements(t *testing.T) {
	t.Parallel()
	db, err := gorm.Open(gormpostgres.Open(harness.NewPostgres(t)), harness.QuietGORM())
	harness.Must(t, err)
	pool, err := db.DB()
	harness.Must(t, err)
	defer func() { harness.Must(t, pool.Close()) }()
	tracker := gormtracker.New(db, gormtracker.Config{})
	harness.Must(t, errors.Join(tracker.Migrate(t.Context()), db.Exec("CREATE TABLE items (n integer PRIMARY KEY)").Error))
	for _, n := range upTo(2) {
		harness.Must(t, tracker.Once(t.Context(), fmt.Sprint(n), func(ctx context.Context) error {
			tx, _ := gormtracker.TxFromContext(ctx)
			return creating(n)(tx.Session(&gorm.Session{PrepareStmt: true}))
		}))
	}
}

// A later check would be too late for a handler that times out, because that closes the connection.
func TestProcedureThatChainsIsNoticedAtOnce(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		harness.Must(s.T, s.gorm.Exec("CREATE PROCEDURE chains() BEGIN COMMIT; START TRANSACTION; END").Error)
		var calls atomic.Int64
		chains := withTx(func(_ context.Context, tx *gorm.DB) error {
			harness.Must(s.T, creating(int(calls.Add(1)))(tx))
			s.refused("the call", tx.Exec("CALL chains()").Error, "may be committed")
			return errPlanned
		})
		s.start()
		s.handle("run", chains)
		s.expect("the handler", "may be committed", 1)
	}, "mariadb", "own mariadb")
}

// siteBehindPgpool has the application's pool of pgx.
func siteBehindPgpool(t *testing.T, primary *testenv.Server, settings ...string) *site {
	t.Helper()
	pool, err := sql.Open("pgx", harness.WithSetting(t, testenv.StartPgpool(t, primary.DSN, settings...).DSN, "connect_timeout", "60"))
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, pool.Close()) })
	s := &site{T: t, store: storeOn(t, gormpostgres.New(gormpostgres.Config{Conn: pool}))}
	s.prepare()
	return s
}

func TestPgpoolWithAStandby(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	primary := testenv.StartPostgres(t, "fsync=off")
	standby := testenv.StartPostgresStandby(t, primary)
	host, port, err := net.SplitHostPort(standby.Addr)
	harness.Must(t, err)
	s := siteBehindPgpool(t, primary, "backend_hostname1 = '"+host+"'", "backend_port1 = "+port, "backend_weight1 = 1", "backend_weight0 = 0",
		"backend_flag1 = 'DISALLOW_TO_FAILOVER'", "load_balance_mode = off")
	s.start()
	s.commits("a repository's transaction that rolls back", func(ctx context.Context) error {
		db := s.gorm.WithContext(ctx)
		s.refused("the repository", db.Transaction(func(tx *gorm.DB) error { return errors.Join(creating(1)(tx), errPlanned) }), errPlanned.Error())
		return creating(2)(db)
	}, 2)
	s.commits("Handle", withTx(func(_ context.Context, tx *gorm.DB) error { return creating(1)(tx) }), 1)
	harness.Stop(t, s.bus)
	direct, err := sql.Open("pgx", standby.DSN)
	harness.Must(t, err)
	defer func() { harness.Must(t, direct.Close()) }()
	var open int
	harness.Must(t, direct.QueryRowContext(t.Context(), "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction'").Scan(&open))
	if open > 0 {
		t.Errorf("%d transactions stay open on the standby", open)
	}
}
