package slow

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestSessionsOfTimedOutHandlersEnd(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	dsn := harness.NewDSN(t, "mariadb")
	admin := harness.OpenStore(t, "mariadb", dsn, 2).DB()
	harness.Must(t, admin.Exec("CREATE TABLE stock (id int PRIMARY KEY, n int) SELECT 1 AS id, 0 AS n").Error)
	lock := admin.Begin()
	defer lock.Rollback()
	harness.Must(t, lock.Exec("UPDATE stock SET n = 1").Error)

	const workers, rounds = 16, 4
	store := harness.OpenStore(t, "mariadb", dsn+"&innodb_lock_wait_timeout=3600", poolSize)
	db := store.ContextDB()
	var failures atomic.Int64
	handler := func(ctx context.Context, _ string) error {
		defer failures.Add(1)
		return subscribe.Reject(db.WithContext(ctx).Exec("UPDATE stock SET n = n + ? WHERE id = 1", 1).Error)
	}
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}),
		harness.WithSubscriptions(harness.Subscribe("order", handler, subscribe.Concurrency(workers), subscribe.Timeout(300*time.Millisecond))))
	harness.PublishRange(t, bus, "order", 0, workers*rounds)
	most := 0
	testwait.Eventually(t, "all handlers have timed out, and no session waits for the row", func() bool {
		most = max(most, harness.Int(t, admin, "SELECT count(*) FROM information_schema.processlist WHERE db = DATABASE()")-2)
		return failures.Load() >= workers*rounds && harness.Int(t, admin, "SELECT count(*) FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE 'UPDATE stock%'") == 0
	})
	t.Logf("at most %d sessions from a pool of %d", most, poolSize)
}

// A migration that takes longer than the timeout of Start must not begin again at each start.
func TestCancelledChangeOfASchemaFinishes(t *testing.T) {
	t.Parallel()
	dsn := harness.NewDSN(t, "mariadb")
	db := harness.OpenStore(t, "mariadb", dsn, poolSize).DB()
	harness.Must(t, db.Exec("CREATE TABLE stock (id int PRIMARY KEY) SELECT 1 AS id").Error)
	lock := db.Begin()
	defer lock.Rollback()
	harness.Must(t, lock.Exec("SELECT * FROM stock FOR UPDATE").Error)
	sessions := func(statement string) int {
		return harness.Int(t, db, "SELECT count(*) FROM information_schema.processlist WHERE db = DATABASE() AND info = ?", statement)
	}
	const (
		change = "-- Migrations begin with comments.\nCREATE TABLE copied SELECT id FROM stock FOR UPDATE WAIT 3600"
		read   = "SELECT id FROM stock FOR UPDATE WAIT 3600"
	)
	for _, statement := range []string{change, read} {
		ctx, cancel := context.WithCancel(t.Context())
		result := inBackground(func() error { return db.WithContext(ctx).Exec(statement).Error })
		testwait.Eventually(t, statement+" waits", func() bool { return sessions(statement) > 0 })
		cancel()
		wantFailure(t, result)
	}
	testwait.Eventually(t, "the later session is killed", func() bool { return sessions(read) == 0 })
	harness.Must(t, lock.Rollback().Error)
	testwait.Eventually(t, "the change has ended", func() bool { return sessions(change) == 0 })
	if n := count(db, "SELECT count(*) FROM copied"); n != 1 {
		t.Errorf("the new table has %d rows, want 1", n)
	}
}

// startMariaDB returns a store on a server of the test's own.
func startMariaDB(t *testing.T, settings ...string) *gormstore.Store {
	t.Helper()
	testenv.Full(t)
	server := testenv.StartMariaDB(t, settings...)
	harness.Must(t, harness.OpenStore(t, "mariadb", server.DSN, 1).DB().Exec("CREATE DATABASE shop").Error)
	return harness.OpenStore(t, "mariadb", server.DSN+"shop", poolSize)
}

func TestSemiSynchronousReplication(t *testing.T) {
	t.Parallel()
	store := startMariaDB(t, "log-bin=binlog", "sync-binlog=1", "server-id=1", "rpl-semi-sync-master-wait-point=AFTER_SYNC")
	db := store.DB()
	harness.Must(t, db.Exec("CREATE TABLE effects (id int)").Error)
	harness.Must(t, db.Exec("CREATE TABLE stock (id int PRIMARY KEY) SELECT 1 AS id").Error)
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}))
	const timeout = "rpl_semi_sync_master_timeout"
	named := func() bool { return harness.Mentions(bus.Health(t.Context()).Settings, timeout) }
	if named() {
		t.Error("Health.Settings names the timeout without semi-synchronous replication")
	}
	harness.Must(t, db.Exec("SET GLOBAL rpl_semi_sync_master_wait_no_slave = OFF, GLOBAL rpl_semi_sync_master_enabled = ON").Error)
	testwait.Eventually(t, "Health.Settings names the timeout", named)
	harness.Must(t, db.Exec("SET GLOBAL "+timeout+" = 4294967295").Error)
	testwait.Eventually(t, "Health.Settings no longer names the timeout", func() bool { return !named() })
	harness.Stop(t, bus)

	// No replica answers from here on. Killing a session that waits for one would show its commit.
	harness.Must(t, db.Exec("SET GLOBAL rpl_semi_sync_master_enabled = OFF, GLOBAL rpl_semi_sync_master_wait_no_slave = ON, GLOBAL rpl_semi_sync_master_enabled = ON").Error)
	defer db.Exec("SET GLOBAL rpl_semi_sync_master_enabled = OFF")
	sessions := func(where string) int {
		return harness.Int(t, db, "SELECT count(*) FROM information_schema.processlist WHERE "+where)
	}
	abandon := func(statement, where string) {
		ctx, cancel := context.WithCancel(t.Context())
		result := inBackground(func() error { return db.WithContext(ctx).Exec(statement).Error })
		testwait.Eventually(t, statement+" waits", func() bool { return sessions(where) > 0 })
		cancel()
		wantFailure(t, result)
	}
	const committing, reading = "state LIKE '%semi-sync%'", "info LIKE 'SELECT id FROM stock%'"
	lock := db.Begin()
	defer lock.Rollback()
	harness.Must(t, lock.Exec("SELECT * FROM stock FOR UPDATE").Error)
	abandon("INSERT INTO effects VALUES (1)", committing)
	abandon("SELECT id FROM stock FOR UPDATE WAIT 3600", reading)
	testwait.Eventually(t, "the later session is killed", func() bool { return sessions(reading) == 0 })
	if sessions(committing) != 1 || harness.Int(t, db, "SELECT count(*) FROM effects") != 0 {
		t.Error("the commit no longer waits for a replica")
	}
}

func TestGaleraGetsANote(t *testing.T) {
	t.Parallel()
	const provider = "/usr/lib/galera/libgalera_smm.so"
	if _, err := os.Stat(provider); err != nil {
		testenv.Full(t)
		testenv.Missing(t, "Galera is not installed; it is the package galera-4 of Debian")
	}
	store := startMariaDB(t, "wsrep-on=ON", "wsrep-provider="+provider, "wsrep-cluster-address=gcomm://", "binlog-format=ROW", "wsrep-node-address=127.0.0.1",
		fmt.Sprintf("wsrep-provider-options=gmcast.listen_addr=tcp://127.0.0.1:%d;gcache.size=8M", testenv.FreePort(t)))
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}))
	harness.WantNote(t, bus, "Galera")
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order", "1"))
}
