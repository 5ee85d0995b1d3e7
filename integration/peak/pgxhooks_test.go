package peak

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/internal/testwait"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

type roleKey struct{}

// roleHooks give each connection the role of its user's context, and count the mistakes.
type roleHooks struct {
	active                 atomic.Bool // contexts must have a role from now on
	roleless, wrong, stale atomic.Int64
}

func (h *roleHooks) prepare(ctx context.Context, conn *pgx.Conn) (bool, error) {
	role := ctx.Value(roleKey{})
	if role == nil && h.active.Load() {
		h.roleless.Add(1)
		return true, errors.New("the context has no role")
	}
	if conn.PgConn().CustomData()["role"] != nil {
		h.stale.Add(1)
	}
	conn.PgConn().CustomData()["role"] = role
	return true, nil
}

func (*roleHooks) release(conn *pgx.Conn) bool {
	delete(conn.PgConn().CustomData(), "role")
	return true
}

func (h *roleHooks) TraceQueryStart(ctx context.Context, conn *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	if role := ctx.Value(roleKey{}); role != nil && role != conn.PgConn().CustomData()["role"] {
		h.wrong.Add(1)
	}
	return ctx
}

func (*roleHooks) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestHooksOfAFullPgxPoolSeeTheValuesOfStart(t *testing.T) {
	t.Parallel()
	cfg, err := pgxpool.ParseConfig(harness.NewPostgres(t))
	harness.Must(t, err)
	hooks := &roleHooks{}
	cfg.MaxConns = conns
	cfg.PrepareConn = hooks.prepare
	cfg.AfterRelease = hooks.release
	cfg.ConnConfig.Tracer = hooks
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	harness.Must(t, err)
	t.Cleanup(pool.Close)

	var handled atomic.Int64
	buses := map[context.Context]*cap.Bus{}
	for _, role := range []string{"orders", "invoices"} {
		store := pgxstore.New(pool, pgxstore.Config{TablePrefix: role})
		t.Cleanup(func() { harness.Must(t, store.Close()) })
		bus, err := cap.New(cap.Options{
			Storage: store, Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{}, Logger: harness.Options(nil, nil).Logger,
			Subscriptions: []subscribe.Subscription{harness.Subscribe("order", func(context.Context, int) error {
				handled.Add(1)
				return nil
			})},
		})
		harness.Must(t, err)
		ctx := context.WithValue(context.WithoutCancel(t.Context()), roleKey{}, role)
		harness.Must(t, testenv.Started(ctx, bus))
		t.Cleanup(func() { harness.Stopped(t, bus.Stop(ctx)) })
		buses[ctx] = bus
	}
	hooks.active.Store(true)

	request := context.WithValue(context.WithoutCancel(t.Context()), roleKey{}, "requests")
	peak, endPeak := context.WithCancel(t.Context())
	defer endPeak()
	var clients sync.WaitGroup
	t.Cleanup(clients.Wait)
	for range 3 * conns {
		clients.Go(func() {
			for peak.Err() == nil {
				if _, err := pool.Exec(request, "SELECT pg_sleep(0.02)"); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	const messages = 20
	for n := range messages {
		for ctx, bus := range buses {
			harness.Must(t, bus.Publish(ctx, cap.NoTx, "order", n))
		}
	}
	testwait.Eventually(t, "the messages are handled", func() bool { return handled.Load() == 2*messages || hooks.roleless.Load() > 0 })
	if n := hooks.roleless.Load(); n > 0 {
		t.Errorf("PrepareConn had no role %d times", n)
	}
	if n := hooks.wrong.Load(); n > 0 {
		t.Errorf("%d statements ran with another role", n)
	}
	if n := hooks.stale.Load(); n > 0 {
		t.Errorf("AfterRelease was left out %d times", n)
	}
}
