package sqlqueue_test

import (
	"cmp"
	"context"
	"database/sql"
	"net/url"
	"os"
	"strings"
	"testing"

	mydriver "github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/transporttest"
)

// wait bounds every wait of a test for one event.
const wait = testwait.Timeout

func TestMain(m *testing.M) {
	if dsn := os.Getenv(childDSN); dsn != "" {
		child(dsn)
		return
	}
	_ = mydriver.SetLogger(&mydriver.NopLogger{}) // connections are cut on purpose
	leaktest.Main(m)
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// run runs statements on a connection of its own.
func run(tb testing.TB, dsn string, statements ...string) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), wait)
	defer cancel()
	d, err := sql.Open(kindOf(dsn).sql, dsn)
	must(tb, err)
	defer d.Close() //nolint:errcheck // it is not used any more
	for _, q := range statements {
		_, err := d.ExecContext(ctx, q)
		must(tb, err)
	}
}

// with returns a DSN with another path, unless it is empty, and more parameters.
func with(tb testing.TB, dsn, path string, params ...string) string {
	tb.Helper()
	u, err := url.Parse(dsn)
	must(tb, err)
	u.Path = cmp.Or(path, u.Path)
	q := u.Query()
	for _, p := range params {
		key, value, _ := strings.Cut(p, "=")
		q.Set(key, value)
	}
	u.RawQuery = q.Encode()
	return u.String()
}

// open returns a transport that is closed after the test.
func open(tb testing.TB, cfg sqlqueue.Config) *sqlqueue.Transport {
	tb.Helper()
	if cfg.DB == nil {
		cfg.MaxConns = cmp.Or(cfg.MaxConns, 4)
	}
	if cfg.Driver == nil {
		cfg.Driver = kindOf(cfg.DSN).driver
	}
	tr := sqlqueue.New(cfg)
	must(tb, tr.Validate())
	tb.Cleanup(func() { must(tb, tr.Close()) })
	return tr
}

// db is an independent client.
func db(tb testing.TB, dsn string) *sql.DB {
	tb.Helper()
	d, err := sql.Open(kindOf(dsn).sql, dsn)
	must(tb, err)
	tb.Cleanup(func() { must(tb, d.Close()) })
	return d
}

func count(tb testing.TB, d *sql.DB, table string) int {
	tb.Helper()
	return number(tb, d, `SELECT count(*) FROM `+table)
}

// dwindles waits until left returns zero, for as long as it keeps decreasing.
func dwindles(tb testing.TB, what string, left func() int) {
	tb.Helper()
	var n int
	testwait.WhileProgressing(tb, what, func() int { return -n }, func() bool { n = left(); return n <= 0 })
}

// TestConformance runs each case in its own schema.
func TestConformance(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, k kind) {
		t.Helper()
		for name, given := range map[string]bool{"own pool": false, "given pool": true} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				if given {
					testenv.Full(t)
				}
				transporttest.Suite{
					Wait: wait,
					Open: func(t *testing.T) transport.Transport {
						t.Helper()
						dsn := k.newSchema(t)
						cfg := sqlqueue.Config{DSN: dsn}
						if given {
							cfg = sqlqueue.Config{DB: db(t, dsn), Driver: k.driver}
							cfg.DB.SetMaxOpenConns(4)
						}
						if !strings.Contains(t.Name(), "cut") { // a cut is noticed at the next renewal
							cfg.Lease = 2 * wait // over 40 receivers share four connections
						}
						return placed{open(t, cfg), dsn}
					},
					// A network outage that is longer than a lease. After a shorter one a receiver keeps its
					// messages in flight; see TestShortOutageKeepsDeliveriesInFlight.
					Cut: func(t *testing.T, tr transport.Transport) {
						t.Helper()
						run(t, tr.(placed).dsn, `DELETE FROM cap_queue_receivers`)
						cut(t, tr.(placed).dsn)
					},
				}.Run(t)
			})
		}
	})
}

// placed is a Transport whose database is known.
type placed struct {
	*sqlqueue.Transport

	dsn string
}

func BenchmarkTransport(b *testing.B) {
	for _, k := range kinds() {
		b.Run(k.name, func(b *testing.B) {
			transporttest.Bench(b, func(b *testing.B) transport.Transport {
				b.Helper()
				return open(b, sqlqueue.Config{DSN: k.newDatabase(b), MaxConns: 10})
			})
		})
	}
}
