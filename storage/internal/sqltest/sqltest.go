// Package sqltest holds the fixtures and checks that the tests of the SQL storages share.
package sqltest

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// Version is the version of all records and members.
const Version = "v1"

// Join registers a member with a lease of an hour.
func Join(tb testing.TB, s *gormstore.Store, b storage.Box) storage.Member {
	tb.Helper()
	m, err := s.Join(tb.Context(), storage.Instance{Box: b, Version: Version, Lease: time.Hour})
	must(tb, err)
	return m
}

// Outgoing returns an outbox record.
func Outgoing(owner int64) *storage.Record {
	return &storage.Record{
		ID: ids.New(), Version: Version, Topic: "orders.created", Owner: owner,
		Headers: []byte(`{"a":"b"}`), Body: []byte(`{"id":1}`),
	}
}

// Incoming returns an inbox record.
func Incoming(id string) *storage.Record {
	return &storage.Record{
		ID: ids.New(), Version: Version, Topic: "orders.created", Group: "g", Subscriber: "s", MessageID: id,
		Headers: []byte(`{}`), Body: []byte(`{"id":1}`),
	}
}

// Publish appends records in a new transaction.
func Publish(tb testing.TB, s *gormstore.Store, recs ...*storage.Record) {
	tb.Helper()
	must(tb, TryPublish(tb.Context(), s, recs...))
}

// TryPublish is Publish, but returns the error.
func TryPublish(ctx context.Context, s *gormstore.Store, recs ...*storage.Record) error {
	return s.DB().WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		w, err := s.Bind(tx) //nolint:contextcheck // it does no I/O
		if err != nil {
			return err
		}
		return w.Append(ctx, recs...)
	})
}

// Due returns the due rows of a member.
func Due(tb testing.TB, m storage.Member, q storage.Query) []*storage.Record {
	tb.Helper()
	recs, _, err := m.Due(tb.Context(), q)
	must(tb, err)
	return recs
}

// OutboxQuery queries the outbox.
func OutboxQuery(limit int) storage.Query {
	return storage.Query{Lanes: []storage.Lane{{Limit: limit}}}
}

// InboxQuery queries the subscription that Incoming uses.
func InboxQuery(limit int) storage.Query {
	return storage.Query{Lanes: []storage.Lane{{Group: "g", Subscriber: "s", Limit: limit}}}
}

// Count returns the single number that a query selects.
func Count(tb testing.TB, s *gormstore.Store, query string, args ...any) int {
	tb.Helper()
	var n int
	must(tb, s.DB().WithContext(context.WithoutCancel(tb.Context())).Raw(query, args...).Row().Scan(&n))
	return n
}

// Exec runs statements.
func Exec(tb testing.TB, s *gormstore.Store, statements ...string) {
	tb.Helper()
	for _, q := range statements {
		must(tb, s.DB().Exec(q).Error)
	}
}

// Steps returns the store's migrations.
func Steps(tb testing.TB, s *gormstore.Store) []gormstore.Migration {
	tb.Helper()
	list, err := s.Migrations()
	must(tb, err)
	return list
}

// OnGORM returns a store on a pool opened as an application would open it.
func OnGORM(tb testing.TB, d gorm.Dialector, prepare bool) *gormstore.Store {
	tb.Helper()
	db, err := gorm.Open(d, &gorm.Config{PrepareStmt: prepare, Logger: logger.Discard, TranslateError: true})
	must(tb, err)
	pool, err := db.DB()
	must(tb, err)
	s := gormstore.New(db, gormstore.Config{Closer: pool})
	tb.Cleanup(func() { must(tb, s.Close()) })
	must(tb, s.Migrate(tb.Context()))
	return s
}

// Pool returns the store's pool.
func Pool(tb testing.TB, s *gormstore.Store) *sql.DB {
	tb.Helper()
	db, err := s.DB().DB()
	must(tb, err)
	return db
}

// Bind returns a writer for tx.
func Bind(tb testing.TB, s storage.Storage, tx any) storage.Writer {
	tb.Helper()
	w, err := s.Bind(tx)
	must(tb, err)
	return w
}

// ExecOnly hides all methods of a transaction that Bind does not require.
func ExecOnly(tx *sql.Tx) any {
	type minimal interface {
		storage.Execer
		gorm.TxCommitter
	}
	return struct{ minimal }{tx}
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
