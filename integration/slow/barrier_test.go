package slow

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/postgres"
)

// read is a call that finds a stored row and changes nothing.
type read struct {
	statements int // without a standby
	call       func(ctx context.Context) (found bool, err error)
}

// reads stores some rows, and returns all calls on whose result a message is sent, acknowledged or handled.
func reads(t *testing.T, store *gormstore.Store) map[string]read {
	t.Helper()
	ctx, bus, tracker := t.Context(), harness.NewBus(t, store, nil), gormtracker.New(store.DB(), gormtracker.Config{})
	harness.Must(t, errors.Join(store.Migrate(ctx), store.MigrateSagas(ctx), tracker.Migrate(ctx), tracker.MarkAsProcessed(ctx, "k")))
	join := func(box storage.Box) storage.Member {
		m, err := store.Join(ctx, storage.Instance{Box: box, Version: "v1", Lease: harness.Never})
		harness.Must(t, err)
		return m
	}
	newRecord := func() *storage.Record {
		id, err := storage.ParseID(cap.NewID())
		harness.Must(t, err)
		return &storage.Record{ID: id, Version: "v1", Topic: "order", Headers: []byte("{}"), Body: []byte("12345")}
	}
	outbox, inbox := join(storage.Outbox), join(storage.Inbox)
	plain, keyed, received := newRecord(), newRecord(), newRecord()
	plain.Owner = outbox.Number()
	keyed.Owner, keyed.Key = outbox.Number(), "k"
	received.Group, received.Subscriber, received.MessageID = "g", "s", "m"
	ordered, finished := newRecord(), newRecord()
	ordered.Group, ordered.Subscriber, ordered.MessageID, ordered.Key = "g", "s", "ordered", "k"
	finished.Group, finished.Subscriber, finished.MessageID = "g", "s", "finished"
	tx, err := store.Begin(ctx)
	harness.Must(t, err)
	harness.Must(t, errors.Join(tx.Append(ctx, plain, keyed), tx.Commit()))
	_, err = inbox.Accept(ctx, received, ordered, finished)
	harness.Must(t, err)
	_, err = inbox.Settle(ctx, storage.Outcome{ID: finished.ID, Kind: storage.Succeed, After: harness.Never})
	harness.Must(t, err)
	_, err = checkout().Start(ctx, bus, cap.NoTx, "1", "1")
	harness.Must(t, err)

	due := func(q storage.Query) func(context.Context) (bool, error) {
		return func(ctx context.Context) (bool, error) {
			recs, _, err := outbox.Due(ctx, q)
			return len(recs) == 1, err
		}
	}
	settleAgain := func(kind storage.OutcomeKind, after time.Duration) func(context.Context) (bool, error) {
		return func(ctx context.Context) (bool, error) {
			lost, err := inbox.Settle(ctx, storage.Outcome{ID: finished.ID, Kind: kind, After: after})
			return len(lost) == 1, err
		}
	}
	return map[string]read{
		"repeated success": {1, settleAgain(storage.Succeed, time.Hour)},
		"repeated removal": {1, settleAgain(storage.Succeed, -1)},
		"repeated failure": {1, settleAgain(storage.Fail, time.Hour)},
		"poll of the inbox": {1, func(ctx context.Context) (bool, error) {
			recs, _, err := inbox.Due(ctx, storage.Query{Lanes: []storage.Lane{{Group: "g", Subscriber: "s", Limit: 10}}})
			return len(recs) == 1, err
		}},
		"poll of the inbox by id": {1, func(ctx context.Context) (bool, error) {
			recs, _, err := inbox.Due(ctx, storage.Query{IDs: []storage.ID{received.ID}})
			return len(recs) == 1, err
		}},
		"poll of the inbox by key": {1, func(ctx context.Context) (bool, error) {
			_, recs, err := inbox.(storage.HeadLoader).LoadHeads(ctx, []storage.HeadQuery{{Group: "g", Subscriber: "s", Keys: []string{"k"}}}, 1<<20)
			return len(recs) == 1, err
		}},
		"poll":               {1, due(storage.Query{Lanes: []storage.Lane{{Limit: 10}}})},
		"poll of large rows": {1, due(storage.Query{Lanes: []storage.Lane{{Limit: 10}, {Limit: 10}}, MaxBytes: 1})},
		"poll by id":         {1, due(storage.Query{IDs: []storage.ID{plain.ID}})},
		"poll by key": {1, func(ctx context.Context) (bool, error) {
			_, recs, err := outbox.(storage.HeadLoader).LoadHeads(ctx, []storage.HeadQuery{{Keys: []string{"k"}}}, 1<<20)
			return len(recs) == 1, err
		}},
		"duplicate in the inbox": {1, func(ctx context.Context) (bool, error) {
			fresh, err := inbox.Accept(ctx, received)
			return len(fresh) == 0, err
		}},
		"duplicate in another version": {1, func(ctx context.Context) (bool, error) {
			found, err := store.FindReceived(ctx, storage.InboxScope{Version: "v1", Group: "g", Subscriber: "s", Topic: "order"}, []string{"m"})
			return len(found) == 1, err
		}},
		"duplicate in the outbox": {3, func(ctx context.Context) (bool, error) {
			err := bus.PublishMany(ctx, cap.NoTx, cap.Outgoing{Topic: "order"}, cap.Outgoing{Topic: "order", Opts: []cap.PublishOption{cap.WithID(plain.ID.String())}})
			if errors.Is(err, cap.ErrDuplicate) {
				return true, nil
			}
			return false, err
		}},
		"existing saga": {4, func(ctx context.Context) (bool, error) {
			started, err := checkout().Start(ctx, bus, cap.NoTx, "1", "1")
			return !started, err
		}},
		"key of a tracker": {1, func(ctx context.Context) (bool, error) { return tracker.HasProcessed(ctx, "k") }},
		"repeated mark":    {1, func(ctx context.Context) (bool, error) { return true, tracker.MarkAsProcessed(ctx, "k") }},
	}
}

func (r read) mustFind(t *testing.T, name string) {
	t.Helper()
	if found, err := r.call(t.Context()); err != nil || !found {
		t.Errorf("%s: found %t, %v", name, found, err)
	}
}

// statementCounter is a pgx.QueryTracer. It leaves out the announcement of a publish, which follows in the background.
type statementCounter struct{ atomic.Int64 }

func (c *statementCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if !strings.HasPrefix(data.SQL, "NOTIFY ") {
		c.Add(1)
	}
	return ctx
}

func (*statementCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestBarrierCostsNoStatementWithoutAStandby(t *testing.T) {
	t.Parallel()
	cfg, err := pgxpool.ParseConfig(harness.NewPostgres(t))
	harness.Must(t, err)
	var statements statementCounter
	cfg.ConnConfig.Tracer = &statements
	store := openPgxWith(t, cfg)
	for name, r := range reads(t, store) {
		statements.Store(0)
		r.mustFind(t, name)
		if n := statements.Load(); n != int64(r.statements) {
			t.Errorf("%s: %d statements, want %d", name, n, r.statements)
		}
	}
	if n := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_instances WHERE xmax::text <> '0'"); n > 0 {
		t.Errorf("%d heartbeats were locked, which is a write", n)
	}
}

// openCancelling opens a pool whose driver waits for the server's reply to a cancellation, as lib/pq does. After
// a cancelled wait for the standby, that reply is a success.
func openCancelling(t *testing.T, dsn string) *gormstore.Store {
	t.Helper()
	cfg, err := pgxpool.ParseConfig(dsn)
	harness.Must(t, err)
	cfg.ConnConfig.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: time.Minute}
	}
	return openPgxWith(t, cfg)
}

func TestEachReadWaitsForTheStandbyOfTheMoment(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, open := range map[string]opener{"postgres": openPostgres, "pgxstore": openPgx, "cancelling": openCancelling} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			servers := harness.StartReplicated(t)
			servers.SetSynchronous(t, false)
			all := reads(t, open(t, servers.DSN))
			servers.SetSynchronous(t, true)
			for name, r := range all {
				r.mustFind(t, name)
			}
			servers.Stall()
			for name, r := range all {
				ctx, cancel := context.WithCancel(t.Context())
				result := inBackground(func() error {
					_, err := r.call(ctx)
					return err
				})
				testwait.Eventually(t, fmt.Sprint(name, " waits"), func() bool { return len(result) > 0 || len(servers.Waiting(t, "%")) > 0 })
				cancel()
				if testwait.Receive(t, name, result) == nil {
					t.Errorf("%s has succeeded without the standby", name)
				}
				testwait.Eventually(t, "the wait is cancelled", func() bool { return len(servers.Waiting(t, "%")) == 0 })
			}
			servers.SetSynchronous(t, false)
			for name, r := range all {
				r.mustFind(t, name)
			}
		})
	}
}

// lateCancel is a pgx.QueryTracer that ends a context between the server's reply to a COMMIT and the driver's return.
type lateCancel struct {
	cancel atomic.Pointer[context.CancelFunc]
}

func (*lateCancel) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (c *lateCancel) TraceQueryEnd(_ context.Context, _ *pgx.Conn, data pgx.TraceQueryEndData) {
	if cancel := c.cancel.Load(); cancel != nil && data.CommandTag.String() == "COMMIT" {
		(*cancel)()
	}
}

func TestCommitThatOutlastsItsContextSucceedsWithoutAStandby(t *testing.T) {
	t.Parallel()
	cfg, err := pgx.ParseConfig(harness.NewPostgres(t))
	harness.Must(t, err)
	var late lateCancel
	cfg.Tracer = &late
	pool := stdlib.OpenDB(*cfg)
	defer pool.Close() //nolint:errcheck // the test is over
	store, err := postgres.OpenDB(pool, gormstore.Config{})
	harness.Must(t, err)
	bus, tracker := harness.NewBus(t, store, nil), gormtracker.New(store.DB(), gormtracker.Config{})
	harness.Must(t, errors.Join(bus.Migrate(t.Context()), tracker.Migrate(t.Context())))
	for name, call := range map[string]func(context.Context) error{
		"Publish": func(ctx context.Context) error { return bus.Publish(ctx, cap.NoTx, "order", "1") },
		"JoinTx": func(ctx context.Context) error {
			return bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error { return bus.Publish(ctx, nil, "order", "2") })
		},
		"Once": func(ctx context.Context) error {
			return tracker.Once(ctx, "k", func(context.Context) error { return nil })
		},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		late.cancel.Store(&cancel)
		if err := call(ctx); err != nil || ctx.Err() == nil {
			t.Errorf("%s has returned %v, with the context's error %v; want success after the context has ended", name, err, ctx.Err())
		}
		cancel()
	}
	if n := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_published"); n != 2 {
		t.Errorf("%d messages are stored, want 2", n)
	}
}
