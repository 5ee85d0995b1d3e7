package mongodb

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"
	"go.mongodb.org/mongo-driver/v2/mongo/readpref"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// commitTimeout allows for an election while the result of a commit is unknown.
const commitTimeout = 30 * time.Second

// causality makes each call see what earlier calls wrote or read. Without it, the majority
// reads of a new primary can be older than an acknowledged write.
type causality struct {
	mu        sync.Mutex
	cluster   bson.Raw
	operation bson.Timestamp
}

func (c *causality) apply(sess *mongo.Session) error {
	c.mu.Lock()
	cluster, operation := c.cluster, c.operation
	c.mu.Unlock()
	if operation.IsZero() {
		return nil
	}
	return errors.Join(sess.AdvanceClusterTime(cluster), sess.AdvanceOperationTime(&operation))
}

func (c *causality) record(sess *mongo.Session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := sess.OperationTime(); t != nil && t.After(c.operation) {
		c.cluster = sess.ClusterTime()
		c.operation = *t
	}
}

// do runs an operation in a session of its own, which replaces any session in ctx.
func (s *Store) do(ctx context.Context, operation string, f func(context.Context) error) error {
	if s.err != nil {
		return s.err
	}
	sess, err := s.db.Client().StartSession()
	if err == nil {
		defer sess.EndSession(ctx)
		err = errors.Join(ctx.Err(), s.causal.apply(sess))
	}
	if err == nil {
		err = f(mongo.NewSessionContext(ctx, sess))
		s.causal.record(sess)
	}
	if err != nil {
		return fmt.Errorf("mongodb: %s: %w", operation, err)
	}
	return nil
}

// call runs an operation with a result in a session of its own.
func call[T any](ctx context.Context, s *Store, operation string, f func(context.Context) (T, error)) (T, error) {
	var result, zero T
	err := s.do(ctx, operation, func(ctx context.Context) (err error) {
		result, err = f(ctx)
		return err
	})
	if err != nil {
		return zero, err
	}
	return result, nil
}

func withoutSession(ctx context.Context) context.Context { return mongo.NewSessionContext(ctx, nil) }

// detach returns a context for cleaning up after ctx may have ended.
func detach(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(withoutSession(context.WithoutCancel(ctx)), cleanupTimeout)
}

func startTransaction(sess *mongo.Session) error {
	return sess.StartTransaction(options.Transaction().
		SetReadPreference(readpref.Primary()).SetReadConcern(readconcern.Snapshot()).SetWriteConcern(writeconcern.Majority()))
}

// inTx runs f in a transaction of the session of Store.do, and repeats it after a conflict.
// The driver's WithTransaction would ignore the end of ctx while it commits.
func inTx(ctx context.Context, f func() error) error {
	return backoff.RepeatTx(ctx, func() error { return txError(tryTx(ctx, f)) }, storage.ErrConflict)
}

// tryTx runs f in a transaction of the context's session, once.
func tryTx(ctx context.Context, f func() error) error {
	sess := mongo.SessionFromContext(ctx)
	if err := startTransaction(sess); err != nil {
		return err
	}
	defer abort(ctx, sess)
	if err := f(); err != nil {
		return err
	}
	return commit(ctx, sess)
}

// commit asks again while the result is unknown, which is safe. Only the server can tell that the
// transaction has not committed: the driver also labels a cleared connection pool as transient.
// A mongos that has lost the coordinating shard sends no label, although that shard may have committed.
func commit(ctx context.Context, sess *mongo.Session) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	for wait, unknown := forUnanswered(), false; ; {
		err := sess.CommitTransaction(ctx)
		switch {
		case err == nil:
			return nil
		case isUnanswered(err) || hasLabel(err, labelUnknownResult) || hasCode(err, codeShardHasNoPrimary):
			unknown = true
		case !unknown || hasLabel(err, labelTransientError):
			return err
		}
		if errors.Is(err, mongo.ErrClientDisconnected) || !wait.Sleep(ctx) {
			return labeledError{err, labelUnknownResult}
		}
	}
}

// forUnanswered returns the waits between the repeats of a command that got no reply.
func forUnanswered() backoff.Backoff {
	return backoff.Backoff{Min: 10 * time.Millisecond, Max: time.Second}
}

// abort rolls back the session's transaction, if it has one. If the server cannot be reached,
// it does so itself after transactionLifetimeLimitSeconds.
func abort(ctx context.Context, sess *mongo.Session) {
	if sess.TransactionRunning() {
		ctx, cancel := detach(ctx)
		defer cancel()
		_ = sess.AbortTransaction(ctx) // it fails only without a transaction
	}
}

// spoil makes the server abort the transaction of the session in ctx, by a write that it always refuses.
// Unlike after abort, the session's later statements fail instead of running without a transaction.
func (s *Store) spoil(ctx context.Context) {
	sess := mongo.SessionFromContext(ctx)
	ctx, cancel := detach(ctx)
	defer cancel()
	for wait := forUnanswered(); ; {
		if _, err := s.outbox.InsertOne(mongo.NewSessionContext(ctx, sess), bson.M{"_id": bson.A{}}); !isUnanswered(err) || !wait.Sleep(ctx) {
			return
		}
	}
}

// kill is like spoil, but may be called from any goroutine. Atlas's Free and Flex clusters refuse it, as
// does the strict Stable API.
func (s *Store) kill(ctx context.Context, session bson.Raw) error {
	ctx, cancel := detach(ctx)
	defer cancel()
	return s.admin(ctx, "killSessions", bson.A{session}, &struct{}{})
}

// admin runs a command on the primary, outside any transaction.
func (s *Store) admin(ctx context.Context, command string, argument, reply any, more ...bson.E) error {
	raw, err := s.db.Client().Database("admin").RunCommand(withoutSession(ctx), append(bson.D{{Key: command, Value: argument}}, more...)).Raw()
	if err != nil {
		return err
	}
	return bson.Unmarshal(raw, reply)
}
