package mysql_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/capbus/gocap/internal/sqltx/pool/connlimit"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// A poll of the outbox reserves a connection for its flush. A plain wait for that
// would take one place in the queue, which the application's requests can starve.
func TestOutboxPollUsesTheKeptConnectionOfAFullPool(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	pool := sqltest.Pool(t, s)
	m := sqltest.Join(t, s, storage.Outbox)
	sqltest.Publish(t, s, sqltest.Outgoing(m.Number()))
	const size = 8
	pool.SetMaxOpenConns(size)
	ctx, cancel := context.WithTimeout(connlimit.Exempt(t.Context()), testwait.Timeout)
	defer cancel()
	var held []*sql.Conn
	for pool.Stats().InUse < size {
		conn, err := pool.Conn(ctx)
		must(t, err)
		t.Cleanup(func() { _ = conn.Close() }) // the first is closed already
		held = append(held, conn)
	}
	waits := pool.Stats().WaitCount
	polled := make(chan error, 1)
	go func() {
		_, _, err := m.Due(ctx, sqltest.OutboxQuery(1))
		polled <- err
	}()
	testwait.Eventually(t, "the keeper has taken its places in the pool's queue", func() bool { return pool.Stats().WaitCount > waits+1 })
	must(t, held[0].Close())
	must(t, <-polled)
}
