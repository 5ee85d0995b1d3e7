package security

import (
	"context"
	cryptorand "crypto/rand"
	"database/sql"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestBusFollowsRotatedCredentialsOfItsPool: a bus on a pool of the application's has no
// connection and no credentials of its own. When these change, and all
// connections are cut, it goes on with what the pool makes.
func TestBusFollowsRotatedCredentialsOfItsPool(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for name, pool := range map[string]func(t *testing.T) (dialector gorm.Dialector, rotate func()){
		"postgres": rotatingPostgres, "mariadb": rotatingMariaDB,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dialector, rotate := pool(t)
			db, err := gorm.Open(dialector, harness.QuietGORM())
			harness.Must(t, err)
			store := gormstore.New(db, gormstore.Config{})
			t.Cleanup(func() { harness.Must(t, store.Close()) })
			var j harness.Journal
			bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", j.Handle)))
			want := harness.PublishRange(t, bus, "t", 0, 20)
			j.WaitFor(t, want)
			rotate()
			since := time.Now()
			for i := range 20 {
				id := fmt.Sprint("after ", i)
				want = append(want, id)
				testwait.Eventually(t, "it is published", func() bool { // the pool may hand out a connection that is cut
					return bus.Publish(t.Context(), cap.NoTx, "t", id) == nil
				})
			}
			j.WaitFor(t, want)
			t.Logf("it went on within %s", time.Since(since))
			harness.WaitIdle(t, db)
			j.Exactly(t, want)
		})
	}
}

func rotatingPostgres(t *testing.T) (dialector gorm.Dialector, rotate func()) {
	t.Helper()
	role := "gocap_role_" + strings.ToLower(cryptorand.Text()[:10])
	harness.ExecPostgres(t, testenv.Postgres(t), "CREATE ROLE "+role+" LOGIN")
	t.Cleanup(func() { harness.ExecPostgres(t, testenv.Postgres(t), "DROP ROLE "+role) })
	dsn := harness.NewPostgres(t)
	cfg, err := pgx.ParseConfig(dsn)
	harness.Must(t, err)
	harness.ExecPostgres(t, dsn, "GRANT ALL ON SCHEMA public TO "+role)
	var user atomic.Value
	user.Store(role)
	pool := stdlib.OpenDB(*cfg, stdlib.OptionBeforeConnect(func(_ context.Context, c *pgx.ConnConfig) error {
		c.User, _ = user.Load().(string)
		return nil
	}))
	t.Cleanup(func() { harness.Must(t, pool.Close()) })
	return gormpostgres.New(gormpostgres.Config{Conn: pool}), func() {
		next := role + "2" // the test server requires no password
		harness.ExecPostgres(t, dsn, "ALTER ROLE "+role+" RENAME TO "+next)
		role = next
		user.Store(next)
		harness.ExecPostgres(t, dsn, "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()")
	}
}

func rotatingMariaDB(t *testing.T) (dialector gorm.Dialector, rotate func()) {
	t.Helper()
	cfg := harness.NewMariaDB(t)
	connector, err := mysqldriver.NewConnector(cfg.Clone())
	harness.Must(t, err)
	admin := sql.OpenDB(connector)
	exec := func(query string, args ...any) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), testwait.Timeout)
		defer cancel()
		_, err := admin.ExecContext(ctx, fmt.Sprintf(query, args...))
		harness.Must(t, err)
	}
	user := "gocap_" + strings.ToLower(cryptorand.Text()[:10])
	var password atomic.Value
	password.Store(cryptorand.Text())
	exec("CREATE USER %s IDENTIFIED BY '%s'", user, password.Load())
	t.Cleanup(func() {
		exec("DROP USER %s", user)
		harness.Must(t, admin.Close())
	})
	exec("GRANT ALL ON %s.* TO %s", cfg.DBName, user)
	own := cfg.Clone()
	own.User, own.InterpolateParams = user, true
	harness.Must(t, own.Apply(mysqldriver.BeforeConnect(func(_ context.Context, c *mysqldriver.Config) error {
		c.Passwd, _ = password.Load().(string)
		return nil
	})))
	connector, err = mysqldriver.NewConnector(own)
	harness.Must(t, err)
	pool := sql.OpenDB(connector)
	t.Cleanup(func() { harness.Must(t, pool.Close()) })
	return gormmysql.New(gormmysql.Config{Conn: pool}), func() {
		next := cryptorand.Text()
		exec("ALTER USER %s IDENTIFIED BY '%s'", user, next)
		password.Store(next)
		exec("KILL USER %s", user)
	}
}
