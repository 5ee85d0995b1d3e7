package peak

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

type roleKey struct{}

// withRole returns a context that outlasts the test, because a cancelled statement would cost its connection.
func withRole(t *testing.T, role string) context.Context {
	t.Helper()
	return context.WithValue(context.WithoutCancel(t.Context()), roleKey{}, role)
}

// rolePool gives each connection the role of its user's context, and counts the mistakes.
type rolePool struct {
	*pgxpool.Pool

	crowded                atomic.Bool  // contexts must have a role from now on
	suspended              atomic.Value // a role that gets no connection
	roleless, wrong, stale atomic.Int64
}

func newRolePool(t *testing.T) *rolePool {
	t.Helper()
	cfg, err := pgxpool.ParseConfig(harness.NewPostgres(t))
	harness.Must(t, err)
	p := &rolePool{}
	cfg.MaxConns = conns
	cfg.PrepareConn = p.prepare
	cfg.AfterRelease = func(conn *pgx.Conn) bool {
		delete(conn.PgConn().CustomData(), "role")
		return true
	}
	cfg.ConnConfig.Tracer = p
	p.Pool, err = pgxpool.NewWithConfig(t.Context(), cfg)
	harness.Must(t, err)
	t.Cleanup(p.Close)
	return p
}

func (p *rolePool) prepare(ctx context.Context, conn *pgx.Conn) (bool, error) {
	role := ctx.Value(roleKey{})
	if role == nil && p.crowded.Load() {
		p.roleless.Add(1)
		return true, errors.New("the context has no role")
	}
	if role != nil && role == p.suspended.Load() {
		return true, errors.New("the role is suspended")
	}
	if conn.PgConn().CustomData()["role"] != nil {
		p.stale.Add(1)
	}
	conn.PgConn().CustomData()["role"] = role
	return true, nil
}

func (p *rolePool) TraceQueryStart(ctx context.Context, conn *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	if role := ctx.Value(roleKey{}); role != nil && role != conn.PgConn().CustomData()["role"] {
		p.wrong.Add(1)
	}
	return ctx
}

func (*rolePool) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// roleBus is a bus that was started with a role.
type roleBus struct {
	*cap.Bus

	role    string
	log     harness.LogBuffer
	handled atomic.Int64
}

func (p *rolePool) start(t *testing.T, role string) *roleBus {
	t.Helper()
	store := pgxstore.New(p.Pool, pgxstore.Config{TablePrefix: role})
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	b := &roleBus{role: role}
	opts := cap.Options{
		Storage: store, Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{},
		Subscriptions: []subscribe.Subscription{harness.Subscribe("order", func(context.Context, int) error {
			b.handled.Add(1)
			return nil
		})},
	}
	harness.WithLog(&b.log, slog.LevelWarn)(&opts)
	var err error
	b.Bus, err = cap.New(opts)
	harness.Must(t, err)
	harness.Must(t, testenv.Started(withRole(t, role), b.Bus))
	t.Cleanup(func() { harness.Stopped(t, b.Stop(withRole(t, role))) })
	return b
}

// repeat calls f in several goroutines until the test ends.
func repeat(t *testing.T, goroutines int, f func()) {
	t.Helper()
	var all sync.WaitGroup
	t.Cleanup(all.Wait)
	for range goroutines {
		all.Go(func() {
			for t.Context().Err() == nil {
				f()
			}
		})
	}
}

// handleAtAPeak crowds the pool, and waits until the buses have handled some messages.
func (p *rolePool) handleAtAPeak(t *testing.T, buses ...*roleBus) {
	t.Helper()
	p.crowded.Store(true)
	repeat(t, 3*conns, func() {
		if _, err := p.Exec(withRole(t, "requests"), "SELECT pg_sleep(0.02)"); err != nil {
			t.Error(err)
		}
	})
	const messages = 20
	for n := range messages {
		for _, b := range buses {
			harness.Must(t, b.Publish(withRole(t, b.role), cap.NoTx, "order", n))
		}
	}
	for _, b := range buses {
		testwait.Eventually(t, "the messages are handled", func() bool { return b.handled.Load() >= messages || p.roleless.Load() > 0 })
	}
}

func TestHooksOfAFullPgxPoolSeeTheValuesOfStart(t *testing.T) {
	t.Parallel()
	p := newRolePool(t)
	p.handleAtAPeak(t, p.start(t, "orders"), p.start(t, "invoices"))
	if n := p.roleless.Load(); n > 0 {
		t.Errorf("PrepareConn had no role %d times", n)
	}
	if n := p.wrong.Load(); n > 0 {
		t.Errorf("%d statements ran with another role", n)
	}
	if n := p.stale.Load(); n > 0 {
		t.Errorf("AfterRelease was left out %d times", n)
	}
}

func TestBusGetsNoHookErrorOfAnother(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	p := newRolePool(t)
	healthy := p.start(t, "orders")
	refused := p.start(t, "invoices")
	p.suspended.Store(refused.role)
	t.Cleanup(func() { p.suspended.Store("") })
	repeat(t, 1, func() {
		refused.Ready(withRole(t, refused.role))
		time.Sleep(10 * time.Millisecond)
	})
	p.handleAtAPeak(t, healthy)
	if log := healthy.log.String(); strings.Contains(log, "suspended") {
		t.Errorf("the healthy bus has logged:\n%s", log)
	}
}
