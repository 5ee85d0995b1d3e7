package mysql_test

import (
	"testing"

	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

func TestTenantMigration(t *testing.T) {
	t.Parallel()
	sqltest.TenantMigration(t, newStore(t))
}

func TestTenantPollReadsFewRows(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s, pool, _ := recorded(t)
	reads(t, pool, "PollTenants", 2000, sqltest.TenantFlood(t, s))
}
