package testenv

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// A Kind is one sort of server.
type Kind struct {
	Name      string // as in a message
	Variable  string // environment variable with the address; "" if tests share none
	Default   string // what the variable holds where it is not set
	BinFolder string // environment variable with the folder of the programs
	Package   string // of Debian
	Conda     string // name=version on conda-forge, where Debian has no package

	programs []program
	service  string // in compose.yaml
	dsn      func(addr string) string
	process  func(o own) (node, error)
	config   func(o own) (string, error)                  // GOCAP_SETTINGS of compose.yaml
	ready    func(ctx context.Context, addr string) error // replaces Probe for an own node
	durable  []string                                     // settings for a node that is killed and comes back
	fast     []string                                     // settings for a throwaway node
	binlog   []string                                     // what production adds to durable

	production bool
}

// Production returns the kind with the settings that the manual asks of a production
// server, for Installed and Container.
func (k Kind) Production() Kind {
	k.fast = slices.Concat(k.durable, k.binlog)
	k.production = true
	return k
}

// Kinds lists all sorts of servers that tests need.
func Kinds() []Kind {
	return []Kind{postgres(), mariaDB(), rabbitMQ(), redis(), nats(), kafka(), mongoDB(), moto(), pgBouncer(), pgpool()}
}

// Postgres is the address of the PostgreSQL server of the tests, as a URL. Its
// account may create databases and roles.
func Postgres(tb testing.TB) string {
	tb.Helper()
	return postgres().Address(tb)
}

// MySQL is the address of the MariaDB server of the tests, in the form of
// go-sql-driver/mysql, without a database. Its account may create databases and
// users.
func MySQL(tb testing.TB) string {
	tb.Helper()
	return mariaDB().Address(tb)
}

// RabbitMQ is the address of the RabbitMQ server of the tests, with a virtual
// host in which they may declare what they like under unique names.
func RabbitMQ(tb testing.TB) string {
	tb.Helper()
	return rabbitMQ().Address(tb)
}

// Redis is the address of the Redis server of the tests, as a URL with a database
// in which they may set what they like under unique names.
func Redis(tb testing.TB) string {
	tb.Helper()
	return redis().Address(tb)
}

// NATS is the address of the NATS server of the tests, with JetStream, in which they
// may make streams under unique names.
func NATS(tb testing.TB) string {
	tb.Helper()
	return nats().Address(tb)
}

// Kafka is the address, as host:port, of the Kafka cluster of the tests, in which they may
// create topics and groups under unique names.
func Kafka(tb testing.TB) string {
	tb.Helper()
	return kafka().Address(tb)
}

// Address returns the address of the shared server. It skips the test under go test
// -short, if test.sh could not provide the server, or if neither test.sh nor the user has given its address.
func (k Kind) Address(tb testing.TB) string {
	tb.Helper()
	Slow(tb)
	if slices.Contains(strings.Split(os.Getenv(MissingVariable), ","), k.Name) {
		Missing(tb, fmt.Sprintf("no %s server: install Docker or %s, or set %s", k.Name, k.installation(), k.Variable))
	}
	if os.Getenv(k.Variable) == "" {
		tb.Skipf("needs %s: run ./test.sh with this package, or set %s", k.Name, k.Variable)
	}
	return k.Configured()
}

// Configured is Address for programs that are not tests.
func (k Kind) Configured() string { return cmp.Or(os.Getenv(k.Variable), k.Default) }
