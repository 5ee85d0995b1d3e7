package cost

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mongodb"
)

// compareCollectors is compare for the rows that a Collector deletes from both tables.
func compareCollectors(t *testing.T, db database, change func(*testing.T, harness.Store)) {
	t.Helper()
	var costs []cost
	for _, size := range []int{small, large} {
		db.with(t, func(store harness.Store) {
			harness.Must(t, store.Migrate(t.Context()))
			addExpired(t, store, size)
			change(t, store)
		})
		costs = append(costs, db.cost(t, func(store harness.Store) int { return collect(t, store, 2*size) }))
	}
	measure{name: "a deleted row"}.check(t, db, costs[0], costs[1])
}

// addExpired stores rows in both tables. Every second one of the outbox has an id of the application.
func addExpired(t *testing.T, store storage.Storage, size int) {
	t.Helper()
	sender := join(t, store, storage.Outbox)
	receiver := join(t, store, storage.Inbox)
	for range size / batch {
		var sent, received []*storage.Record
		for n := range batch {
			rec := row{topic: sibling(0), outcome: storage.Succeed}.record()
			received = append(received, rec)
			out := &storage.Record{ID: rec.ID, Version: version, Topic: rec.Topic, Owner: sender.Number(), Headers: []byte("{}"), Body: rec.Body}
			if n%2 == 0 {
				out.Headers = wire.WithGivenID(out.Headers)
			}
			sent = append(sent, out)
		}
		appendAll(t, store, sent)
		_, err := receiver.Accept(t.Context(), received...)
		harness.Must(t, err)
		var outcomes []storage.Outcome
		for _, rec := range sent {
			outcomes = append(outcomes, storage.Outcome{ID: rec.ID, Kind: storage.Succeed})
		}
		settle(t, sender, outcomes)
		settle(t, receiver, outcomes)
	}
	harness.Must(t, sender.Leave(t.Context()))
	harness.Must(t, receiver.Leave(t.Context()))
}

func keepExpiries(*testing.T, harness.Store) {}

// shareExpiry gives all rows one expiry, as an import or an administrator's statement does.
func shareExpiry(t *testing.T, store harness.Store) {
	t.Helper()
	for _, table := range []string{"cap_published", "cap_received"} {
		switch s := store.(type) {
		case *gormstore.Store:
			harness.Must(t, s.DB().Exec("UPDATE "+table+" SET expires_at = (SELECT at FROM (SELECT min(expires_at) AS at FROM "+table+") AS earliest)").Error)
		case *mongodb.Store:
			_, err := s.Database().Collection(table).UpdateMany(t.Context(), bson.M{}, bson.M{"$set": bson.M{"expires": time.Now().Add(-time.Hour)}})
			harness.Must(t, err)
		}
	}
}

// collect runs a Collector until it has deleted a number of rows. Its first round spares the inbox.
func collect(t *testing.T, store storage.Storage, rows int) int {
	t.Helper()
	var deleted atomic.Int64
	collector := &processor.Collector{
		Storage: store, Log: &ratelog.Logger{Log: slog.New(slog.DiscardHandler)}, Version: version, Interval: time.Hour, CatchUp: time.Millisecond, BatchSize: 1000,
		Behind: func(context.Context) ([]string, error) { return nil, nil },
		Trace:  &processor.Trace{Collected: func(_ context.Context, _ storage.Box, n int) { deleted.Add(int64(n)) }},
	}
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		collector.Run(ctx)
	}()
	count := func() int { return int(deleted.Load()) }
	testwait.WhileProgressing(t, "the rows are deleted", count, func() bool { return count() == rows })
	stop()
	<-stopped
	return rows
}
