package cli

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/mysql"
)

func TestDoctorReportsAServerThatStartRefuses(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server := testenv.StartMariaDB(t, "innodb-flush-log-at-trx-commit=2")
	harness.Must(t, harness.OpenStore(t, "mariadb", server.DSN, 1).DB().Exec("CREATE DATABASE shop").Error)
	const refusal = "settings a bus without AllowLoss does not start: InnoDB can lose commits in a crash; set innodb_flush_log_at_trx_commit to 1"
	s := shell{t: t, dsn: server.DSN + "shop"}
	s.run(0, "migrate up")
	s.run(3, "doctor").has("problem " + refusal)

	store, err := mysql.Open(s.dsn, mysql.Config{AllowLoss: true})
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	harness.StartBus(t, store, newQueue())
	s.run(0, "doctor").has("warning " + refusal)
}

func TestDoctorReportsATableThatStartRefuses(t *testing.T) {
	t.Parallel()
	s := startService(t, "postgres", newQueue())
	harness.Must(t, s.sql().Exec("ALTER TABLE cap_published SET UNLOGGED").Error)
	const refusal = "settings a bus without AllowLoss does not start: a crash or a failover empties an UNLOGGED table"
	s.run(0, "doctor").has("warning "+refusal, "SET LOGGED")
	harness.Stop(t, s.bus)
	s.run(3, "doctor").has("problem " + refusal)
}
