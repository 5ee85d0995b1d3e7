package ownpool

import (
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
)

// wantKeptLocks checks that only Health.Settings lists the risk, with the advice. Without advice, nothing may list it.
func wantKeptLocks(t *testing.T, store *gormstore.Store, advice string) {
	t.Helper()
	const risk = "locks of a vanished client"
	var log harness.LogBuffer
	bus := harness.StartBus(t, store, newQueue(), harness.WithLog(&log, slog.LevelInfo))
	h := harness.Health(t.Context(), t, bus)
	listed := slices.DeleteFunc(slices.Clone(h.Settings), func(text string) bool { return !strings.Contains(text, risk) })
	if advice == "" && len(listed) > 0 || advice != "" && (len(listed) != 1 || !strings.Contains(listed[0], advice)) {
		t.Errorf("the settings list %q, want the advice %q", listed, advice)
	}
	op, err := operator.New(store, operator.Config{})
	harness.Must(t, err)
	var instances []operator.Instance
	testwait.Eventually(t, "the instance has described itself", func() bool {
		instances, err = op.Instances(t.Context())
		return err == nil && len(instances) == 1
	})
	if !h.OK || harness.Mentions(h.Notes, risk) || harness.Mentions(operator.Notes(instances), risk) || strings.Contains(log.String(), risk) {
		t.Errorf("the risk raises an alert: %+v\n%+v\n%s", h, instances, log.String())
	}
}

func postgresPools() map[string]func(t *testing.T, dsn string) *gormstore.Store {
	return map[string]func(t *testing.T, dsn string) *gormstore.Store{
		"Open": func(t *testing.T, dsn string) *gormstore.Store {
			t.Helper()
			return harness.OpenStore(t, "postgres", dsn, 4)
		},
		"gorm": func(t *testing.T, dsn string) *gormstore.Store {
			t.Helper()
			return storeOn(t, openGORM(t, dialector("postgres", dsn, nil)))
		},
		"pgxstore": func(t *testing.T, dsn string) *gormstore.Store {
			t.Helper()
			pool, err := pgxpool.New(t.Context(), dsn)
			harness.Must(t, err)
			t.Cleanup(pool.Close)
			store := pgxstore.New(pool, pgxstore.Config{})
			t.Cleanup(func() { harness.Must(t, store.Close()) })
			return store
		},
	}
}

func TestKeptLocksAreARiskyDefaultOnPostgres(t *testing.T) {
	t.Parallel()
	const (
		slow   = "&tcp_keepalives_idle=7200" // the usual default, whatever this machine has
		quick  = "&tcp_keepalives_idle=15&tcp_keepalives_interval=5&tcp_keepalives_count=3"
		advice = "set tcp_keepalives_idle=15"
	)
	for _, c := range []struct{ pool, settings, advice string }{
		{"Open", "", ""},
		{"Open", "&default_query_exec_mode=exec", ""},
		{"Open", slow, advice},
		{"gorm", slow, advice},
		{"gorm", quick, ""},
		{"gorm", "&tcp_keepalives_idle=3000&tcp_keepalives_interval=100&tcp_keepalives_count=9", advice},
		{"gorm", slow + "&idle_in_transaction_session_timeout=1h", ""},
		{"gorm", slow + "&idle_in_transaction_session_timeout=61min", advice},
		{"pgxstore", slow, advice},
		{"pgxstore", quick, ""},
	} {
		t.Run(c.pool+c.settings, func(t *testing.T) {
			t.Parallel()
			wantKeptLocks(t, postgresPools()[c.pool](t, harness.NewPostgres(t)+c.settings), c.advice)
		})
	}
}

func TestKeepalivesDoNotCountBehindAPooler(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, pool := range []string{"Open", "pgxstore"} {
		for setting, advice := range map[string]string{
			"tcp_keepalives_idle = 15":                      "behind a pooler, PostgreSQL",
			"idle_in_transaction_session_timeout = '15min'": "",
		} {
			t.Run(pool+" "+setting, func(t *testing.T) {
				t.Parallel()
				dsn := harness.NewPostgres(t)
				u, err := url.Parse(dsn)
				harness.Must(t, err)
				harness.ExecPostgres(t, dsn, "ALTER DATABASE "+u.Path[1:]+" SET "+setting)
				u.Host = testenv.StartPgBouncer(t, dsn).Addr
				wantKeptLocks(t, postgresPools()[pool](t, u.String()+"&default_query_exec_mode=exec"), advice)
			})
		}
	}
}

func TestKeptLocksAreARiskyDefaultOnMySQL(t *testing.T) {
	t.Parallel()
	opened := harness.NewStore(t, "mariadb")
	wantKeptLocks(t, opened, "")
	const long = "&wait_timeout=28800"
	cases := map[string]string{long: "set wait_timeout", "&wait_timeout=3600": ""}
	if harness.Mentions(harness.Strings(t, opened.DB(), "SELECT version()"), "MariaDB") {
		const advice = "set idle_transaction_timeout"
		cases[long] = advice
		cases[long+"&idle_transaction_timeout=900"] = ""
		cases[long+"&idle_write_transaction_timeout=900"] = advice // it does not cover SELECT … FOR UPDATE
		cases["&wait_timeout=900&idle_transaction_timeout=7200"] = advice
	}
	for settings, advice := range cases {
		t.Run(settings, func(t *testing.T) {
			t.Parallel()
			wantKeptLocks(t, storeOn(t, openGORM(t, dialector("mariadb", harness.NewDSN(t, "mariadb")+settings, nil))), advice)
		})
	}
}

func TestMariaDBsKeepalivesReleaseLocks(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server := testenv.StartMariaDB(t, "tcp-keepalive-time=60")
	exec(t, openGORM(t, dialector("mariadb", server.DSN, nil)), "CREATE DATABASE shop")
	wantKeptLocks(t, storeOn(t, openGORM(t, dialector("mariadb", server.DSN+"shop", nil))), "")
}
