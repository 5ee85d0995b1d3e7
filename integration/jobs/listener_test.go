package jobs

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/postgres"
)

type beforeConnect = func(context.Context, *pgx.ConnConfig) error

func TestListenerIgnoresTheApplicationsHandlers(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T, string, beforeConnect) *gormstore.Store{"postgres.Open": openPostgresWith, "pgxstore": openPgxWith} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var foreign atomic.Int64
			dsn := harness.NewDSN(t, "postgres")
			store := open(t, dsn, func(_ context.Context, cfg *pgx.ConnConfig) error {
				cfg.OnNotification = func(*pgconn.PgConn, *pgconn.Notification) { foreign.Add(1) }
				cfg.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
					return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: 2 * time.Minute}
				}
				return nil
			})
			j := new(harness.Journal)
			worker := startProcess(t, store, harness.WithSubscriptions(harness.Subscribe("job", j.Handle)), withoutPolls)
			awaitListener(t, startProcess(t, openPostgres(t, dsn), withoutPolls), j)
			harness.Stop(t, worker)
			if n := foreign.Load(); n > 0 {
				t.Errorf("the application's OnNotification got %d notifications", n)
			}
		})
	}
}

func openPostgresWith(t *testing.T, dsn string, hook beforeConnect) *gormstore.Store {
	t.Helper()
	store, err := postgres.Open(dsn, postgres.Config{MaxConns: 6, BeforeConnect: hook, GORM: harness.QuietGORM()})
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	return store
}

func openPgxWith(t *testing.T, dsn string, hook beforeConnect) *gormstore.Store {
	t.Helper()
	cfg, err := pgxpool.ParseConfig(dsn)
	harness.Must(t, err)
	cfg.MaxConns = 6
	cfg.BeforeConnect = hook
	pgxstore.Configure(cfg)
	pool, err := pgxpool.NewWithConfig(context.WithoutCancel(t.Context()), cfg)
	harness.Must(t, err)
	t.Cleanup(pool.Close)
	store := pgxstore.New(pool, pgxstore.Config{})
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	return store
}

// Pgpool-II is detected as a pooler only if its last node is the standby. Otherwise the worker listens through it.
func TestJobsRunThroughPgpoolWithAStandby(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	primary := testenv.StartPostgres(t)
	standby := testenv.StartPostgresStandby(t, primary)
	for _, standbyNode := range []int{0, 1} {
		t.Run(fmt.Sprint("the standby is node ", standbyNode), func(t *testing.T) {
			t.Parallel()
			settings := append(pgpoolNode(t, standbyNode, standby, ""), pgpoolNode(t, 1-standbyNode, primary, "ALWAYS_PRIMARY|")...)
			own := harness.WithSetting(t, testenv.StartPgpool(t, primary.DSN, settings...).DSN, "connect_timeout", "60")
			open := func() *gormstore.Store {
				store, err := postgres.Open(own, postgres.Config{MaxConns: 6, TablePrefix: fmt.Sprintf("node%d_", standbyNode), GORM: harness.QuietGORM()})
				harness.Must(t, err)
				t.Cleanup(func() { harness.Must(t, store.Close()) })
				return store
			}
			j := new(harness.Journal)
			change := []func(*cap.Options){harness.WithSubscriptions(harness.Subscribe("job", j.Handle))}
			if standbyNode == 0 {
				change = append(change, withoutPolls)
			}
			startProcess(t, open(), change...)
			api := startProcess(t, open(), withoutPolls)
			awaitListener(t, api, j)
			want := append(j.Entries(), publishMixed(t, api, "job", 0, 40)...)
			j.Wait(t, len(want))
			j.Exactly(t, want)
		})
	}
}

// pgpoolNode returns the lines of pgpool.conf for one server.
func pgpoolNode(t *testing.T, node int, server *testenv.Server, flags string) []string {
	t.Helper()
	host, port, err := net.SplitHostPort(server.Addr)
	harness.Must(t, err)
	return []string{
		fmt.Sprintf("backend_hostname%d = '%s'", node, host), fmt.Sprintf("backend_port%d = %s", node, port),
		fmt.Sprintf("backend_weight%d = 1", node), fmt.Sprintf("backend_flag%d = '%sDISALLOW_TO_FAILOVER'", node, flags),
	}
}
