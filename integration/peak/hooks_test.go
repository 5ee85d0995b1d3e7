package peak

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/gormstore"
)

// ownStore returns a store on an application's *gorm.DB.
func ownStore(t *testing.T, pool *sql.DB, dialector gorm.Dialector) *gormstore.Store {
	t.Helper()
	t.Cleanup(func() { harness.Must(t, pool.Close()) })
	pool.SetMaxOpenConns(conns)
	db, err := gorm.Open(dialector, harness.QuietGORM())
	harness.Must(t, err)
	store := gormstore.New(db, gormstore.Config{})
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	return store
}

// clearingConnector has connections that forget their tenant when they return to the pool.
type clearingConnector struct{ driver.Connector }

func (c clearingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return clearingConn{conn.(*stdlib.Conn)}, nil
}

type clearingConn struct{ *stdlib.Conn }

func (c clearingConn) IsValid() bool {
	_, err := c.ExecContext(context.Background(), "SELECT set_config('app.tenant', '', false)", nil)
	return err == nil
}

func TestResetHookGivesEachHandlerItsTenantAtAPeak(t *testing.T) {
	t.Parallel()
	setTenant := func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "SELECT set_config('app.tenant', $1, false)", cap.TenantFromContext(ctx))
		return err
	}
	cfg, err := pgx.ParseConfig(harness.NewPostgres(t))
	harness.Must(t, err)
	pool := sql.OpenDB(clearingConnector{stdlib.GetConnector(*cfg, stdlib.OptionAfterConnect(setTenant), stdlib.OptionResetSession(setTenant))})
	s := newService(t, ownStore(t, pool, gormpostgres.New(gormpostgres.Config{Conn: pool})))
	pool.SetMaxIdleConns(conns) // database/sql replaces a closed connection without the waiter's context
	s.start(func(ctx context.Context, n int64) error {
		defer s.handled.Add(1)
		return s.db.WithContext(ctx).Exec("INSERT INTO effects VALUES (?, current_setting('app.tenant'))", n).Error
	}, 4)
	stop := s.crowd(60, hold, inGorm)
	s.keepsUp("handled", s.handled.Load)
	stop()
	s.expectEffects()
	if n := harness.Int(t, s.store.DB(), "SELECT count(*) FROM effects WHERE tenant <> 't' || n % 7"); n > 0 {
		t.Errorf("%d handlers had a connection of another tenant", n)
	}
}
