package torture

import (
	"context"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
)

// A database is one that several processes work on.
type database struct {
	name   string
	server func(testing.TB) string                                 // the tests' own; nil: a file, or a replica set
	own    func(tb testing.TB, settings ...string) *testenv.Server // one that may be restarted
	set    func(tb testing.TB) *testenv.ReplicaSet
	// place makes a database that is gone after the test.
	place func(tb testing.TB, server string) (addr string)
	hosts func(addr string) []string // nil for a file
	// open opens it. Via, unless empty, has what is dialled instead of each of the hosts.
	open func(addr string, via []string) (shop, error)
	// openOwn, if set, is open for the process that has its own *gorm.DB.
	openOwn func(addr string, via []string) (shop, error)
}

func databases() []database {
	all := []database{mongoDatabase(), pgxDatabase()}
	for _, d := range dialects() {
		all = append(all, d.database())
	}
	return all
}

// A shop is an open database, with gocap's tables and those of the business.
type shop interface {
	storage() storage.Storage
	close() error

	// prepare makes all tables, and starts the audit of gocap's.
	prepare(ctx context.Context) error
	// place stores an order in a transaction, with the next number of its key, and calls publish in it.
	place(ctx context.Context, o order, publish func(ctx context.Context, tx any, m message) error) error
	// handle runs a handler in the inbox transaction.
	handle(ctx context.Context, handler func(ctx context.Context, addEffect effectWriter) error) error
	// addTry writes outside of any transaction.
	addTry(ctx context.Context, topic, id string, attempt int) error

	// gather reads the tables. The result is not one snapshot of them: until everything has come
	// to rest, effects that are missing may be there already.
	gather(ctx context.Context) (facts, error)
	// dump writes the tables into files, for whoever looks into what was found.
	dump(ctx context.Context, dir string) error
}

// An effectWriter stores an effect, twice if it is called twice.
type effectWriter func(topic string, m message) error

// An order is a message to be published.
type order struct {
	message

	topic string
	delay time.Duration // by the database's clock
	dueAt time.Time
	cut   bool // the transaction is cut off after the publish
}
