package security

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/address"
	"github.com/capbus/gocap/internal/sqltx/driver/mysqlpool"
	"github.com/capbus/gocap/internal/sqltx/driver/pgpool"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// fakeDial opens nothing, and quotes its arguments as a real dialer does.
func fakeDial(_ context.Context, network, addr string) (net.Conn, error) {
	if network != "tcp" && network != "unix" {
		return nil, net.UnknownNetworkError(network)
	}
	return nil, fmt.Errorf("fake dial %s", addr)
}

// The show functions return the texts that an adapter gives to logs and Health.

func showRabbitMQ(ctx context.Context, url string, hosts ...string) string {
	cfg := rabbitmq.Config{URL: url, Hosts: hosts}
	cfg.AMQP.Connection.AmqpConfig = &amqp091.Config{Dial: func(network, addr string) (net.Conn, error) { return fakeDial(ctx, network, addr) }}
	tr := rabbitmq.New(cfg)
	return fmt.Sprintln(cfg, tr, tr.Validate(), tr.Check(ctx), tr.Close())
}

func showPostgres(ctx context.Context, dsn string) string {
	c, err := pgpool.Parse(dsn)
	if err != nil {
		return err.Error()
	}
	c.DialFunc = fakeDial
	c.LookupFunc = func(_ context.Context, host string) ([]string, error) { return []string{host}, nil }
	_, err = c.Connector(nil).Connect(ctx)
	return fmt.Sprint(err)
}

func showMySQL(ctx context.Context, dsn string) string {
	dsn, c, err := mysqlpool.Parse(dsn)
	if err != nil {
		return err.Error()
	}
	c.DialFunc = fakeDial
	connector, err := mysqlpool.Connector(dsn, c, nil, mysqlpool.PreparedReads)
	if err == nil {
		_, err = connector.Connect(ctx)
	}
	return fmt.Sprintln(err, c.User, c.DBName) // a server would quote these
}

// mistypedAddress returns an address whose password consists of Zq, 987 and punctuation.
func mistypedAddress(r *rand.Rand) string {
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	password := pick("Zq", "987")
	for range r.IntN(4) {
		password += pick("@", "@", "/", ":", "?", "#", "%", "%40", ",", " ", "&", "=", ";", "(", ")", "[", `"`, "é") + pick("Zq", "987")
	}
	s := pick("amqp", "amqps", "postgres", "postgresql", "mysql", "AMQP", "postgre") + pick("://", "://", "://", "://", ":/", ":", "//", ":///", ":// ") +
		"shop:" + password + "@" + pick("a", "a:1", "a:1,b:2", "a:1, b:2", "a:x", "[::1", " a", "", "tcp(a:1)") + pick("", "/", "/db", "/db?sslmode=disable")
	if r.IntN(4) == 0 {
		s = strings.Replace(pick("shop:*@tcp(a:1)/db", "shop:*@tcp(a:1)", "shop:*tcp(a:1)/db", "shop:*@a:1/db", "host=a password='*'",
			"host=a user= password=*", "host=a,password=*", "Host=a;Password=*", "postgres://a/db&password=*"), "*", password, 1)
	}
	return strings.ReplaceAll(pick("*", "*", " *", "*\r\n", `"*"`, `"*`, "*,*", "*; *", "URL=*", "<*>"), "*", s)
}

func TestMistypedAddressesShowNoPassword(t *testing.T) {
	t.Parallel()
	const seed = 20
	r := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // reproducible input
	dialed := map[string]int{}
	for range 3000 {
		s := mistypedAddress(r)
		file, err := address.SQLite(s)
		for adapter, shown := range map[string]string{
			"rabbitmq": showRabbitMQ(t.Context(), s, " c:3"), "hosts": showRabbitMQ(t.Context(), "amqp://shop:Zq@a/", s),
			"postgres": showPostgres(t.Context(), s), "mysql": showMySQL(t.Context(), s),
			"sqlite": fmt.Sprint(file.Path, err), "redact": address.Redact(s),
		} {
			if strings.Contains(shown, "Zq") || strings.Contains(shown, "987") {
				t.Errorf("seed %d, %s: %q shows %q", seed, adapter, s, shown)
			}
			dialed[adapter] += strings.Count(shown, "fake dial")
		}
	}
	if min(dialed["rabbitmq"], dialed["postgres"], dialed["mysql"]) < 50 {
		t.Errorf("too few addresses reached the dialer: %v", dialed)
	}
}

func TestEveryAMQPHostIsDialed(t *testing.T) {
	t.Parallel()
	for _, given := range [][]string{
		{"amqp://shop:S3@cret@a:1,b/"}, {"amqp://shop:pw@a:1/, amqp://shop:pw@b:5672"}, {"'amqp://shop:pw@a:1/'\n", " b:5672"},
	} {
		shown := showRabbitMQ(t.Context(), given[0], given[1:]...)
		if !slices.Equal(regexp.MustCompile(`dial \S+`).FindAllString(shown, -1), []string{"dial a:1", "dial b:5672"}) {
			t.Errorf("%q: %s", given, shown)
		}
	}
}

func TestMySQLURLConnects(t *testing.T) {
	t.Parallel()
	url := regexp.MustCompile(`tcp\((.*)\)`).ReplaceAllString(testenv.MySQL(t), "$1")
	store, err := mysql.Open(" mysql://"+url+"\n", mysql.Config{})
	harness.Must(t, err)
	harness.Must(t, store.Close())
}

func TestPostgresTimeZoneMatchesGORM(t *testing.T) {
	t.Parallel()
	dsn, separator := testenv.Postgres(t), "?"
	if strings.Contains(dsn, "?") {
		separator = "&"
	}
	dsn += separator + "TimeZone=Asia/Shanghai"
	store, err := postgres.Open(" "+dsn+"\n", postgres.Config{})
	harness.Must(t, err)
	plain, err := gorm.Open(gormpostgres.Open(dsn))
	harness.Must(t, err)
	for name, db := range map[string]*gorm.DB{"postgres.Open": store.DB(), "gorm": plain} {
		var got time.Time
		harness.Must(t, db.Raw("SELECT timestamp '2026-03-04 10:00'").Row().Scan(&got))
		if got.Format(time.RFC3339) != "2026-03-04T10:00:00+08:00" {
			t.Errorf("%s reads %v", name, got)
		}
		pool, err := db.DB()
		harness.Must(t, err)
		harness.Must(t, pool.Close())
	}
}
