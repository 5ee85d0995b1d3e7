package mongodb

import (
	"context"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/readpref"

	"github.com/capbus/gocap/storage"
)

// writer is a transaction from Begin, or one of the application.
type writer interface {
	storage.Writer
	// run calls f with the transaction's session in its context, or returns storage.ErrTxDone.
	run(ctx context.Context, f func(context.Context) error) error
}

// Bind implements storage.Storage. It accepts a *mongo.Session of the store's client that is
// in a transaction, or a context.Context that carries one. It refuses a transaction whose
// write concern is set to anything but majority. Append refuses one that has none, if the
// server's default is not majority.
//
// A session has no commit hook, so the bus polls for its messages by id. A change stream would need a
// privilege and a connection, and make the server filter its whole oplog for each instance.
func (s *Store) Bind(tx any) (storage.Writer, error) { return s.bind(tx) }

//nolint:contextcheck,nolintlint // a context is only searched for a session; the findings are at the callers
func (s *Store) bind(tx any) (writer, error) {
	if s.err != nil {
		return nil, s.err
	}
	refuse := func(hint string) error {
		return &storage.TxTypeError{Got: tx, Accepted: []string{"*mongo.Session", "a context.Context with a session"}, Hint: hint}
	}
	var sess *mongo.Session
	switch tx := tx.(type) {
	case nil:
	case *mongo.Session:
		sess = tx
	case context.Context:
		t, _ := tx.Value(txKey{}).(*transaction)
		if t != nil && t.s == s && t.isSessionOf(tx) {
			return t, nil
		}
		sess = mongo.SessionFromContext(tx)
	case *mongo.Client, *mongo.Database, *mongo.Collection:
	default:
		return nil, refuse("")
	}
	switch {
	case sess == nil || !sess.TransactionRunning():
		return nil, fmt.Errorf("mongodb: bind: %w: pass the context of a WithTransaction callback, or a session between StartTransaction and its end", storage.ErrNoTx)
	case sess.Client() != s.db.Client():
		return nil, refuse("the session belongs to another client; start it from Store.Database().Client(), or give your database to mongodb.New")
	case concernOf(sess) == otherConcern:
		return nil, fmt.Errorf("mongodb: bind: %w", errWeakConcern)
	}
	return sessionWriter{s, sess}, nil
}

// isSessionOf reports false if the handler has put another session into its context. It waits
// for a concurrent Append, which changes the state of the session.
func (t *transaction) isSessionOf(ctx context.Context) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	sess := mongo.SessionFromContext(ctx)
	return sess == t.sess || !t.running() && sess == t.fence()
}

// sessionWriter writes in the application's transaction.
type sessionWriter struct {
	s    *Store
	sess *mongo.Session
}

func (w sessionWriter) run(ctx context.Context, f func(context.Context) error) error {
	if !w.sess.TransactionRunning() { // the driver would write without a transaction
		return storage.ErrTxDone
	}
	if concernOf(w.sess) == serverConcern && w.s.hasWeakDefault(ctx) {
		return errWeakDefault
	}
	defer readFromPrimary(w.sess)()
	return txError(labelTransient(f(mongo.NewSessionContext(ctx, w.sess))))
}

// readFromPrimary overrides the read preference of a session's transaction until restore is called. A
// transaction inherits that of its client, and cannot read with any but primary. It uses reflection,
// because the driver lets no operation override it.
func readFromPrimary(sess *mongo.Session) (restore func()) {
	current := readPrefField(sess)
	if current == nil {
		return func() {}
	}
	before := *current
	*current = readpref.Primary()
	return func() {
		if sess.TransactionRunning() { // otherwise the driver has reset it
			*current = before
		}
	}
}

// Append implements storage.Writer.
func (w sessionWriter) Append(ctx context.Context, recs ...*storage.Record) error {
	return w.s.append(ctx, w, recs)
}
