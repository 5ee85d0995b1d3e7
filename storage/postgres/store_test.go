package postgres_test

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	driver "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/internal/bridge/hidden"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// unprepared returns a Config with which the store prepares none of its own statements.
func unprepared() (cfg gormstore.Config) {
	hidden.Of(&cfg).Unprepared = pgx.QueryExecModeExec
	return cfg
}

// onPool makes a store on a pool as an application would open it.
func onPool(tb testing.TB, dsn string, cfg gormstore.Config, change ...func(*pgx.ConnConfig)) *gormstore.Store {
	tb.Helper()
	conn, err := pgx.ParseConfig(dsn)
	must(tb, err)
	for _, f := range change {
		f(conn)
	}
	pool := stdlib.OpenDB(*conn)
	pool.SetMaxOpenConns(testConns)
	pool.SetMaxIdleConns(testConns)
	db, err := gorm.Open(driver.New(driver.Config{Conn: pool}), &gorm.Config{Logger: logger.Discard, DisableAutomaticPing: true})
	must(tb, err)
	cfg.Closer = pool
	s := gormstore.New(db, cfg)
	must(tb, s.Validate())
	tb.Cleanup(func() { must(tb, s.Close()) })
	return s
}

// TestSequenceBehindItsTableFailsNoMessage: logical replication moves rows to another server, and
// not what the numbers of new ones are counted from. A message whose number is taken
// is not at fault, and must not end as failed.
func TestSequenceBehindItsTableFailsNoMessage(t *testing.T) {
	t.Parallel()
	s := newStore(t, quiet())
	m := sqltest.Join(t, s, storage.Inbox)
	for _, id := range []string{"1", "2", "3", "4", "5"} {
		_, err := m.Accept(t.Context(), sqltest.Incoming(id))
		must(t, err)
	}
	for _, first := range []int{4, 1} {
		sqltest.Exec(t, s, fmt.Sprintf(`ALTER TABLE cap_received ALTER COLUMN seq RESTART WITH %d`, first))
		recs, err := m.Accept(t.Context(), sqltest.Incoming(fmt.Sprint("from ", first)))
		if err != nil || len(recs) != 1 {
			t.Errorf("numbers from %d: %d messages are to be handled, %v", first, len(recs), err)
		}
	}
	if n := sqltest.Count(t, s, `SELECT count(*) FROM cap_received WHERE status = 3`); n != 0 {
		t.Errorf("%d messages have failed", n)
	}
}
