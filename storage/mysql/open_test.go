package mysql_test

import (
	"net"
	"strings"
	"testing"
	"time"

	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/mysql"
)

func TestConfigIsChecked(t *testing.T) {
	t.Parallel()
	for want, cfg := range map[string]mysql.Config{
		"MaxConns":    {MaxConns: -1},
		"DryRun":      {GORM: &gorm.Config{DryRun: true}},
		"Dialector":   {GORM: &gorm.Config{Dialector: gormmysql.Open("")}},
		"TablePrefix": {TablePrefix: "1"},
		"Schema":      {Schema: "a`b"},
	} {
		if s, err := mysql.Open(testenv.MySQL(t), cfg); err == nil || s != nil || !strings.Contains(err.Error(), want) {
			t.Errorf("open with a wrong %s: %v", want, err)
		}
	}
}

// TestErrorsHideThePassword of a DSN that is wrong, and of one where no server
// answers.
func TestErrorsHideThePassword(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	closedAddr := l.Addr().String()
	must(t, l.Close())
	for _, text := range []string{
		"user:geheim@tcp(" + closedAddr + ")/x", "user:geheim@tcp(" + closedAddr + "/x", "user:geheim", "user:geheim@/x?parseTime=maybe",
	} {
		_, err := mysql.Open(text, mysql.Config{GORM: &gorm.Config{Logger: logger.Discard}})
		if err == nil || strings.Contains(err.Error(), "geheim") {
			t.Errorf("open %s: %v", text, err)
		}
	}
	_, err = mysql.Open("postgres://user:geheim@"+closedAddr+"/x", mysql.Config{})
	if err == nil || strings.Contains(err.Error(), "geheim") || !strings.Contains(err.Error(), "user:password@tcp(host:3306)/database") {
		t.Errorf("an address as of other databases: %v; want how it is written", err)
	}
}

// TestDSNSettingsTakePrecedence over what Open sets by itself.
func TestDSNSettingsTakePrecedence(t *testing.T) {
	t.Parallel()
	database := newDatabase(t, "")
	for _, c := range []struct {
		params []string
		want   any
	}{
		{nil, time.Time{}},
		{[]string{"parseTime=false"}, []byte{}},
	} {
		var got any
		must(t, open(t, dsn(t, database, c.params...)).DB().Raw("SELECT NOW()").Row().Scan(&got))
		if _, isTime := got.(time.Time); isTime != (c.want == time.Time{}) {
			t.Errorf("%v: a moment is read as a %T", c.params, got)
		}
	}
	for params, prepared := range map[string]bool{"interpolateParams=false": true, "interpolateParams=true": false, "loc=UTC": false} {
		s := open(t, dsn(t, database, params), func(c *mysql.Config) { c.MaxConns = 1 })
		before := status(t, s)
		must(t, s.DB().Exec("DO ?", 1).Error)
		if n := status(t, s) - before; n > 0 != prepared {
			t.Errorf("%s: %d statements were prepared", params, n)
		}
	}
}

// TestSessionWithoutAClientEnds soon, and with it its locks.
func TestSessionWithoutAClientEnds(t *testing.T) {
	t.Parallel()
	for param, want := range map[string]int{"loc=UTC": 900, "wait_timeout=77": 77} {
		var seconds int
		must(t, open(t, dsn(t, newDatabase(t, ""), param)).DB().Raw("SELECT @@SESSION.wait_timeout").Scan(&seconds).Error)
		if seconds != want {
			t.Errorf("with %s the server waits for %d s, want %d", param, seconds, want)
		}
	}
}

// status is how often the connection has prepared a statement.
func status(t *testing.T, s *gormstore.Store) int {
	t.Helper()
	var name string
	var n int
	must(t, s.DB().Raw("SHOW SESSION STATUS LIKE 'Com_stmt_prepare'").Row().Scan(&name, &n))
	return n
}

// The error names the setting that makes a session unusable.
func TestUnusableSessionsAreRefused(t *testing.T) {
	t.Parallel()
	for param, want := range map[string]string{
		"autocommit=0":                   "autocommit",
		isolation(t, "READ-UNCOMMITTED"): "READ UNCOMMITTED",
	} {
		s := open(t, dsn(t, newDatabase(t, ""), param))
		_, join := s.Join(t.Context(), storage.Instance{Box: storage.Outbox, Version: sqltest.Version, Lease: time.Minute})
		for _, err := range []error{s.Check(t.Context()), s.Migrate(t.Context()), join} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("with %s: %v", param, err)
			}
		}
	}
}

// TestTimestampsComeFromTheServer, not shifted by a time zone.
func TestTimestampsComeFromTheServer(t *testing.T) {
	t.Parallel()
	database := newDatabase(t, "")
	must(t, open(t, dsn(t, database)).Migrate(t.Context()))
	east := open(t, dsn(t, database, "time_zone=%27%2B12:00%27", "loc=Asia%2FTokyo"))
	west := open(t, dsn(t, database, "time_zone=%27-12:00%27", "loc=America%2FNew_York", "interpolateParams=false"))
	m := sqltest.Join(t, east, storage.Outbox)
	at := time.Now().Add(time.Hour).Truncate(time.Microsecond)
	rec := sqltest.Outgoing(m.Number())
	rec.DueAt = at
	sqltest.Publish(t, west, rec)
	recs, _, err := m.Due(t.Context(), storage.Query{IDs: []storage.ID{rec.ID}})
	must(t, err)
	if len(recs) != 1 || !recs[0].Position.DueAt.Equal(at) || recs[0].Age > time.Minute {
		t.Errorf("due at %v, read as %+v", at, recs)
	}
	_, next, err := m.Due(t.Context(), sqltest.OutboxQuery(1))
	must(t, err)
	if next < 59*time.Minute || next > 61*time.Minute {
		t.Errorf("the next row is due in %v, want an hour", next)
	}
}

// TestMaxTxLeavesConnections to the engines.
func TestMaxTxLeavesConnections(t *testing.T) {
	t.Parallel()
	for conns, want := range map[int]int{0: mysql.DefaultMaxConns - 2, 1: 1, 2: 1, 3: 1, 10: 8} {
		s := open(t, dsn(t, ""), func(c *mysql.Config) { c.MaxConns = conns })
		if n := s.MaxTx(); n != want {
			t.Errorf("of %d connections %d may be in transactions, want %d", conns, n, want)
		}
	}
	if n := sqltest.OnGORM(t, gormmysql.Open(dsn(t, newDatabase(t, ""))), false).MaxTx(); n != 0 {
		t.Errorf("of a pool without a bound %d", n)
	}
}
