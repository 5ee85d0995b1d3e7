package mongodb_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/mongodb"
)

// withClient opens the database of s with a client whose application name is "subject".
func withClient(t *testing.T, s *mongodb.Store, opts *options.ClientOptions) *mongodb.Store {
	t.Helper()
	client, err := mongo.Connect(opts.SetAppName("subject"))
	must(t, err)
	t.Cleanup(func() { must(t, client.Disconnect(context.WithoutCancel(t.Context()))) })
	return mongodb.New(client.Database(s.Database().Name()), mongodb.Config{})
}

func failSubject(t *testing.T, admin *mongodb.Store, mode, data string) {
	t.Helper()
	command(t, admin, true, `{"configureFailPoint": "failCommand", "mode": `+mode+`, "data": {"appName": "subject", `+data+`}}`)
}

func TestFaultsBetweenTwoCommands(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dsn := testenv.StartMongoDB(t).DSN
	for name, test := range map[string]func(*testing.T, *mongodb.Store, *options.ClientOptions){ //nolint:paralleltest // the server has one failCommand fail point
		"a repeated commit meets a cleared pool": commitMeetsClearedPool,
		"two connections break during an append": appendLosesTwoConnections,
		"the inbox is dropped before an insert":  inboxIsDroppedBeforeInsert,
		"the drop has yet to reach a majority":   dropLacksMajority,
	} {
		t.Run(name, func(t *testing.T) {
			admin := openStore(t, dsn)
			must(t, admin.Migrate(t.Context()))
			test(t, admin, options.Client().ApplyURI(dsn))
		})
	}
}

// The driver labels the error of a cleared pool as transient, even if the transaction has committed.
func commitMeetsClearedPool(t *testing.T, admin *mongodb.Store, opts *options.ClientOptions) {
	t.Helper()
	var s *mongodb.Store
	var committed, cleared atomic.Bool
	opts.SetServerMonitoringMode(options.ServerMonitoringModePoll).SetServerSelectionTimeout(time.Minute)
	opts.SetMonitor(&event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
		committed.CompareAndSwap(false, e.CommandName == "commitTransaction")
	}})
	opts.SetPoolMonitor(&event.PoolMonitor{Event: func(e *event.PoolEvent) {
		switch {
		case e.Type == event.ConnectionCheckOutStarted && committed.Load() && cleared.CompareAndSwap(false, true):
			failSubject(t, admin, `"alwaysOn"`, `"failCommands": ["ping", "hello", "isMaster"], "closeConnection": true`)
			if s.Database().RunCommand(t.Context(), bson.M{"ping": 1}).Err() == nil {
				t.Error("the connection has not broken")
			}
		case e.Type == event.ConnectionCheckOutFailed:
			failSubject(t, admin, `"off"`, `"failCommands": []`)
		}
	}})
	s = withClient(t, admin, opts)
	tx, err := s.Begin(t.Context())
	must(t, err)
	must(t, tx.Append(t.Context(), newRecords(1)...))
	failSubject(t, admin, `{"times": 1}`, `"failCommands": ["commitTransaction"], "writeConcernError": {"code": 64, "errmsg": "timed out"}`)
	if err := tx.Commit(); err != nil || !cleared.Load() {
		t.Errorf("Commit returned %v; the pool was cleared: %t", err, cleared.Load())
	}
	wantDocuments(t, admin, "cap_published", 1)
}

func appendLosesTwoConnections(t *testing.T, admin *mongodb.Store, opts *options.ClientOptions) {
	t.Helper()
	ctx, s, large := t.Context(), withClient(t, admin, opts), newRecords(1)
	large[0].Body = make([]byte, 5<<20)
	sess, err := s.Database().Client().StartSession()
	must(t, err)
	defer sess.EndSession(ctx)
	must(t, sess.StartTransaction())
	w, err := s.Bind(sess)
	must(t, err)
	failSubject(t, admin, `{"times": 2}`, `"failCommands": ["insert"], "namespace": "`+s.Database().Name()+`.cap_published", "closeConnection": true`)
	if w.Append(ctx, large...) == nil || sess.CommitTransaction(ctx) == nil {
		t.Error("half an append can be committed")
	}
	wantDocuments(t, admin, "cap_chunks", 0)
}

// redelivery stores a message, and returns a call that accepts it again.
func redelivery(t *testing.T, s *mongodb.Store) func(context.Context) error {
	t.Helper()
	m, err := s.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Minute})
	must(t, err)
	t.Cleanup(func() { must(t, m.Leave(context.WithoutCancel(t.Context()))) })
	recs := newRecords(2)
	recs[1].MessageID = recs[0].MessageID
	_, err = m.Accept(t.Context(), recs[0])
	must(t, err)
	return func(ctx context.Context) error {
		_, err := m.Accept(ctx, recs[1])
		return err
	}
}

func inboxIsDroppedBeforeInsert(t *testing.T, admin *mongodb.Store, opts *options.ClientOptions) {
	t.Helper()
	var armed atomic.Bool
	drop := func() { must(t, admin.Database().Collection("cap_received").Drop(t.Context())) }
	accept := redelivery(t, withClient(t, admin, opts.SetMonitor(&event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
		if e.CommandName == "insert" && armed.Swap(false) {
			drop()
		}
	}})))
	armed.Store(true)
	if err := accept(t.Context()); !errors.Is(err, mongodb.ErrSchema) {
		t.Errorf("Accept returned %v, want ErrSchema", err)
	}
	wantDocuments(t, admin, "cap_received", 0)
}

func dropLacksMajority(t *testing.T, admin *mongodb.Store, _ *options.ClientOptions) {
	t.Helper()
	accept := redelivery(t, admin)
	command(t, admin, true, `{"configureFailPoint": "disableSnapshotting", "mode": "alwaysOn"}`)
	defer command(t, admin, true, `{"configureFailPoint": "disableSnapshotting", "mode": "off"}`)
	must(t, admin.Database().Collection("cap_received", options.Collection().SetWriteConcern(writeconcern.W1())).Drop(t.Context()))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if err := accept(ctx); !errors.Is(err, mongodb.ErrSchema) {
		t.Errorf("Accept returned %v, want ErrSchema", err)
	}
}
