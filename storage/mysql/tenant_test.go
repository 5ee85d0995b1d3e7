package mysql_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

func TestTenantMigration(t *testing.T) {
	t.Parallel()
	sqltest.TenantMigration(t, newStore(t))
}

func TestTenantPollReadsFewRows(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	onBothPools(t, func(t *testing.T, params string) {
		t.Helper()
		s, pool, _ := recorded(t, params)
		reads(t, pool, "PollTenants", 2000, sqltest.TenantFlood(t, s))
	})
}

// A slow machine can only lower the number of attempts before the deadline.
func TestInstancesShareOneAttemptBehindABackup(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := newStore(t)
	backup, err := sqltest.Pool(t, s).BeginTx(t.Context(), nil)
	must(t, err)
	_, err = backup.ExecContext(t.Context(), "SELECT count(*) FROM cap_received")
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	var instances sync.WaitGroup
	for range 4 {
		instances.Go(func() { _ = s.MigrateTenants(ctx) }) // none can succeed
	}
	sessions := map[int]bool{}
	for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
		sessions[sqltest.Count(t, s, "SELECT coalesce(max(id), 0) FROM information_schema.processlist WHERE db = database() AND info LIKE 'ALTER%'")] = true
	}
	instances.Wait()
	if delete(sessions, 0); len(sessions) > 1 {
		t.Errorf("%d sessions have asked for the table's lock", len(sessions))
	}
	must(t, backup.Rollback())
	must(t, s.MigrateTenants(t.Context()))
}
