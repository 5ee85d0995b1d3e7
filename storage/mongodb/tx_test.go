package mongodb_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
)

func TestNoWriteEscapesAnEndedTransaction(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	command(t, s, false, `{"create": "things"}`)
	m, things := join(t, s, storage.Inbox), s.Database().Collection("things")
	rec := accept(t, m, newRecords(1))[0]
	for name, end := range map[string]func(ctx context.Context, tx storage.Tx, cancel func()){
		"rollback": func(_ context.Context, tx storage.Tx, _ func()) { must(t, tx.Rollback()) },
		"abort through the session": func(ctx context.Context, _ storage.Tx, _ func()) {
			must(t, mongo.SessionFromContext(ctx).AbortTransaction(ctx))
		},
		"ignored error":      func(ctx context.Context, _ storage.Tx, _ func()) { _, _ = things.InsertOne(ctx, bson.M{"_id": 1}) },
		"end of the context": func(_ context.Context, _ storage.Tx, cancel func()) { cancel() },
	} {
		life, cancel := context.WithCancel(t.Context())
		tx, err := s.Begin(life)
		must(t, err)
		ctx := context.WithoutCancel(tx.Value().(context.Context))
		_, err = things.InsertOne(ctx, bson.M{"_id": 1})
		must(t, err)
		end(ctx, tx, cancel)
		write := func() {
			_, _ = things.InsertOne(ctx, bson.M{})
			_, _ = things.UpdateOne(ctx, bson.M{"_id": 2}, bson.M{"$set": bson.M{"n": 1}}, options.UpdateOne().SetUpsert(true))
			_, _ = things.UpdateMany(ctx, bson.M{"_id": 3}, bson.M{"$set": bson.M{"n": 1}}, options.UpdateMany().SetUpsert(true))
			_, _ = things.BulkWrite(ctx, []mongo.WriteModel{mongo.NewInsertOneModel().SetDocument(bson.M{})})
			_ = things.FindOneAndUpdate(ctx, bson.M{"_id": 4}, bson.M{"$set": bson.M{"n": 1}}, options.FindOneAndUpdate().SetUpsert(true))
			_ = s.Database().RunCommand(ctx, bson.D{{Key: "insert", Value: "things"}, {Key: "documents", Value: bson.A{bson.M{}}}})
			_, _ = s.Database().Client().BulkWrite(ctx, []mongo.ClientBulkWrite{
				{Database: s.Database().Name(), Collection: "things", Model: mongo.NewClientInsertOneModel().SetDocument(bson.M{})},
			})
			w, err := s.Bind(ctx)
			if err == nil {
				err = w.Append(ctx, newRecords(1)...)
			}
			if !errors.Is(err, storage.ErrTxDone) {
				t.Errorf("%s: append: %v", name, err)
			}
		}
		write()
		if err := tx.Settle(t.Context(), m, successes([]*storage.Record{rec}, time.Hour)[0]); !errors.Is(err, storage.ErrTxDone) {
			t.Errorf("%s: settle: %v", name, err)
		}
		if tx.Commit() == nil {
			t.Errorf("%s: it has committed", name)
		}
		write()
		cancel()
		wantDocuments(t, s, "things", 0)
		wantDocuments(t, s, "cap_published", 0)
	}
}

func TestEndOfTheContextFreesTheDocuments(t *testing.T) {
	t.Parallel()
	s, recs := newStore(t), newRecords(1)
	ctx, cancel := context.WithCancel(t.Context())
	tx, err := s.Begin(ctx)
	must(t, err)
	defer tx.Rollback()
	must(t, tx.Append(ctx, recs...))
	ended := make(chan bool, 1)
	tx.(storage.EndNotifier).OnEnd(func(committed bool) { ended <- committed })
	if err := begin(t, s).Append(ctx, recs...); !errors.Is(err, storage.ErrConflict) {
		t.Errorf("while the transaction is open: %v", err)
	}
	cancel()
	if testwait.Receive(t, "the end is reported", ended) {
		t.Error("it is reported as committed")
	}
	must(t, begin(t, s).Append(t.Context(), recs...))
}

func TestTakeOverSkipsMessagesThatATransactionHolds(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := newStore(t)
	killed, heir := join(t, s, storage.Inbox), join(t, s, storage.Inbox)
	recs, tx := accept(t, killed, newRecords(5)), begin(t, s)
	must(t, tx.Settle(t.Context(), killed, successes(recs, time.Hour)[1]))
	must(t, killed.Leave(t.Context()))
	if taken, err := heir.TakeOver(t.Context(), storage.Query{Lanes: lanes()}); err != nil || len(taken) != 4 {
		t.Errorf("%d were taken beside the open transaction: %v", len(taken), err)
	}
	must(t, tx.Rollback())
	if taken, err := heir.TakeOver(t.Context(), storage.Query{Lanes: lanes()}); err != nil || len(taken) != 1 {
		t.Errorf("%d were taken after it: %v", len(taken), err)
	}
}

func TestBindRefusesUnusableSessions(t *testing.T) {
	t.Parallel()
	s, other := openStore(t, testenv.MongoDB(t)), openStore(t, testenv.MongoDB(t))
	session := func(client *mongo.Client, concern *writeconcern.WriteConcern) *mongo.Session {
		sess, err := client.StartSession()
		must(t, err)
		t.Cleanup(func() { sess.EndSession(t.Context()) })
		must(t, sess.StartTransaction(options.Transaction().SetWriteConcern(concern)))
		return sess
	}
	client := s.Database().Client()
	ended := session(client, writeconcern.Majority())
	w, err := s.Bind(ended)
	must(t, err)
	must(t, ended.AbortTransaction(t.Context()))
	if err := w.Append(t.Context(), newRecords(1)...); !errors.Is(err, storage.ErrTxDone) {
		t.Errorf("append after the abort: %v", err)
	}
	for _, tx := range []any{ended, mongo.NewSessionContext(t.Context(), ended), t.Context(), (*mongo.Session)(nil), client, s.Database()} {
		if _, err := s.Bind(tx); !errors.Is(err, storage.ErrNoTx) {
			t.Errorf("%T: %v", tx, err)
		}
	}
	for want, tx := range map[string]any{
		"belongs to another client":     session(other.Database().Client(), nil),
		"write concern is not majority": session(client, writeconcern.W1()),
	} {
		if _, err := s.Bind(tx); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// Each fault hits one command of one client.
func TestFaultsOfTheServer(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	ctx, s := t.Context(), openStore(t, testenv.StartMongoDB(t).DSN+"&retryWrites=false")
	must(t, s.Migrate(ctx))
	fail := func(mode, data string) {
		command(t, s, true, `{"configureFailPoint": "failCommand", "mode": `+mode+`, "data": {`+data+`}}`)
	}

	tx := begin(t, s)
	must(t, tx.Append(ctx, newRecords(1)...))
	fail(`{"times": 3}`, `"failCommands": ["commitTransaction"], "closeConnection": true`)
	must(t, tx.Commit())
	wantDocuments(t, s, "cap_published", 1)

	large := newRecords(1)
	large[0].Body = make([]byte, 5<<20)
	tx = begin(t, s)
	fail(`{"times": 1}`, `"failCommands": ["insert"], "namespace": "`+s.Database().Name()+`.cap_published", "closeConnection": true`)
	if tx.Append(ctx, large...) == nil || tx.Commit() == nil {
		t.Error("half an append can be committed")
	}
	wantDocuments(t, s, "cap_chunks", 0)

	m := join(t, s, storage.Inbox)
	known := accept(t, m, newRecords(1))
	fail(`{"times": 1}`, `"failCommands": ["insert"], "writeConcernError": {"code": 64, "errmsg": "no majority"}`)
	if _, err := m.Accept(ctx, known...); err == nil {
		t.Error("a duplicate was confirmed without a majority")
	}
	clash := newRecords(1)
	clash[0].ID = known[0].ID
	if _, err := m.Accept(ctx, clash...); !errors.Is(err, storage.ErrDuplicate) {
		t.Errorf("another message with a used row id: %v", err)
	}
}
