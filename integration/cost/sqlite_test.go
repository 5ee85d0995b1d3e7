package cost

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"sync/atomic"
	"testing"

	gormsqlite "github.com/libtnb/sqlite"
	"gorm.io/gorm"
	"modernc.org/sqlite"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
)

// SQLite counts the pages that a connection has visited, so the test needs its own pool.
func startSQLite(t *testing.T) server {
	t.Helper()
	testenv.Full(t)
	return func(t *testing.T) database {
		t.Helper()
		// In deep trees of small pages, one level more does not double the pages of a lookup.
		path := harness.SQLitePath(t)
		creator := sql.OpenDB(&pageCounter{dsn: path})
		_, err := creator.ExecContext(t.Context(), "PRAGMA page_size = 1024; VACUUM")
		harness.Must(t, errors.Join(err, creator.Close()))
		counter := &pageCounter{dsn: path + "?_pragma=busy_timeout(60000)&_pragma=journal_mode(WAL)&_pragma=synchronous(NORMAL)&_txlock=immediate"}
		open := func() harness.Store {
			pool := sql.OpenDB(counter)
			db, err := gorm.Open(gormsqlite.New(gormsqlite.Config{Conn: pool}), harness.QuietGORM())
			harness.Must(t, err)
			return gormstore.New(db, gormstore.Config{Closer: pool, AllowLoss: true})
		}
		reads := func() int {
			testwait.Eventually(t, "the connections are closed", func() bool { return counter.open.Load() == 0 })
			return int(counter.pages.Load())
		}
		return database{open: open, countsPages: true, reads: reads}
	}
}

// pageCounter is a driver.Connector that adds up the pages of its connections when they close.
type pageCounter struct {
	dsn   string
	pages atomic.Int64
	open  atomic.Int64 // connections
}

func (c *pageCounter) Driver() driver.Driver { return &sqlite.Driver{} }

func (c *pageCounter) Connect(context.Context) (driver.Conn, error) {
	conn, err := c.Driver().Open(c.dsn)
	if err != nil {
		return nil, err
	}
	c.open.Add(1)
	return countedConn{conn.(sqliteConn), c}, nil //nolint:forcetypeassert // as all connections of this driver
}

type sqliteConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
	driver.SessionResetter
	driver.Validator
	sqlite.DBStatus
}

type countedConn struct {
	sqliteConn

	counter *pageCounter
}

func (c countedConn) Close() error {
	const reset = false
	hits, _, hitsErr := c.Status(sqlite.DBStatusCacheHit, reset)
	misses, _, missesErr := c.Status(sqlite.DBStatusCacheMiss, reset)
	c.counter.pages.Add(int64(hits + misses))
	c.counter.open.Add(-1)
	return errors.Join(hitsErr, missesErr, c.sqliteConn.Close())
}
