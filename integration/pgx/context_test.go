package pgx

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/subscribe"
)

func prepareTenant(c *pgxpool.Config) {
	c.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		_, err := conn.Exec(ctx, "SELECT set_config('app.tenant', $1, false)", cap.TenantFromContext(ctx))
		return true, err
	}
}

// recordTenant records the id together with the tenant of the connection.
func recordTenant(ctx context.Context, tx pgx.Tx, id string) error {
	_, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1 || ' as ' || current_setting('app.tenant'))`, id)
	return err
}

func TestPoolHookSeesTheHandlersTenant(t *testing.T) {
	t.Parallel()
	handle := pgxstore.Handle(recordTenant)
	publishFirst := func(ctx context.Context, id string) error {
		brief, cancel := context.WithCancel(cap.ContextWithTenant(ctx, "other"))
		err := cap.Publish(brief, nil, "later", id, cap.WithDelay(time.Hour))
		cancel()
		return errors.Join(err, handle(ctx, id))
	}
	batch := pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, ids []string) (err error) {
		for _, id := range ids {
			err = errors.Join(err, recordTenant(ctx, tx, id))
		}
		return err
	})
	byHeader := func(o *cap.Options) { o.TenantHeader = "tenant" }
	byMiddleware := func(o *cap.Options) {
		o.TenantHeader = "unused"
		o.Middleware = []subscribe.Middleware{func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
				return next.Handle(cap.ContextWithTenant(ctx, m.Headers["tenant"]), m)
			})
		}}
	}
	for name, c := range map[string]struct {
		subscription subscribe.Subscription
		tenants      func(*cap.Options)
	}{
		"single":                         {harness.Subscribe("t", handle), byHeader},
		"batch":                          {subscribe.ToBatch("t", batch, subscribe.Group("g"), subscribe.Batch(4, time.Millisecond)), byHeader},
		"shared":                         {harness.Subscribe("t", handle, subscribe.SharedTx(4)), byHeader},
		"shared, by middleware":          {harness.Subscribe("t", handle, subscribe.SharedTx(4)), byMiddleware},
		"after a publish":                {harness.Subscribe("t", publishFirst), byHeader},
		"after a publish, by middleware": {harness.Subscribe("t", publishFirst), byMiddleware},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newService(t, prepareTenant)
			bus := s.start(t, c.tenants, harness.WithSubscriptions(c.subscription))
			var want []string
			harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) (err error) {
				for i, id := range numbers(20) {
					tenant := []string{"acme", "zeta"}[i%2]
					want = append(want, id+" as "+tenant)
					err = errors.Join(err, bus.Publish(ctx, tx, "t", id, cap.WithHeader("tenant", tenant)))
				}
				return err
			}))
			s.wantEffects(t, len(want), want)
		})
	}
}

func TestPoolHookSetsTheHandlersTenantBehindPgBouncer(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := newService(t, prepareTenant, func(c *pgxpool.Config) {
		// In turn, the hook's statement and the transaction get different server connections.
		pooler := testenv.StartPgBouncer(t, c.ConnString(), "server_round_robin=1")
		conn, err := pgx.ParseConfig("postgres://postgres@" + pooler.Addr + "/" + c.ConnConfig.Database + "?sslmode=disable&default_query_exec_mode=exec")
		harness.Must(t, err)
		c.ConnConfig = conn
		c.MaxConns = 10
	})
	bus := s.start(t, func(o *cap.Options) { o.TenantHeader = "tenant" }, harness.WithSubscriptions(harness.Subscribe("t", pgxstore.Handle(recordTenant))))
	var want []string
	harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) (err error) {
		for i, id := range numbers(200) {
			tenant := []string{"acme", "zeta", ""}[i%3]
			want = append(want, id+" as "+tenant)
			err = errors.Join(err, bus.Publish(cap.ContextWithTenant(ctx, tenant), tx, "t", id))
		}
		return err
	}))
	s.wantEffects(t, len(want), want)
	if risks := fmt.Sprint(s.store.Risks()); strings.Contains(risks, "PrepareConn") {
		t.Errorf("got the risks %s, want none about the hook", risks)
	}
}

func TestASagaOfAnotherTenantKeepsTheHandlersTenant(t *testing.T) {
	t.Parallel()
	def := saga.Definition[string]{Name: "order", Steps: []saga.Step[string]{{Name: "stock", Action: saga.Send("reserve", func(id string) string { return id })}}}
	for name, first := range map[string]func(ctx context.Context, id string) error{
		"Start": func(ctx context.Context, id string) error {
			_, err := def.Start(ctx, cap.BusFromContext(ctx), nil, "new "+id, id)
			return err
		},
		"Abort": func(ctx context.Context, id string) error {
			return def.Abort(ctx, cap.BusFromContext(ctx), id, "withdrawn")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newService(t, prepareTenant)
			bus := s.start(t, func(o *cap.Options) { o.TenantHeader = "tenant" }, harness.WithSubscriptions(def.Coordinator(subscribe.Group("g")),
				harness.Subscribe("t", func(ctx context.Context, id string) error {
					return errors.Join(first(cap.ContextWithTenant(ctx, "zeta"), id), pgxstore.Handle(recordTenant)(ctx, id))
				})))
			_, err := def.Start(cap.ContextWithTenant(t.Context(), "zeta"), bus, cap.NoTx, "1", "1")
			harness.Must(t, err)
			s.publish(t, bus, "t", []string{"1"}, cap.WithHeader("tenant", "acme"))
			testwait.Eventually(t, "the handler has committed", func() bool { return s.count(t, "effects") > 0 })
			s.wantEffects(t, 0, []string{"1 as acme"})
		})
	}
}

func TestPoolHookSeesNoTenantInAHealthCheck(t *testing.T) {
	t.Parallel()
	s := newService(t, func(c *pgxpool.Config) {
		c.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) {
			if cap.TenantFromContext(ctx) != "" {
				return true, errors.New("a tenant may not read gocap's tables")
			}
			return true, nil
		}
	})
	bus, ctx := s.start(t), cap.ContextWithTenant(t.Context(), "acme")
	if h := harness.Health(ctx, t, bus); h.Storage != "" || h.Waiting != "" {
		t.Errorf("the bus is not ready: %q", h.Reasons)
	}
	testwait.Eventually(t, "the bus is ready", func() bool { return bus.Ready(ctx) })
}

// handlerTracer records the statements whose context is a handler's.
type handlerTracer struct{ harness.Journal }

func (h *handlerTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	h.TraceBatchQuery(ctx, nil, pgx.TraceBatchQueryData{SQL: data.SQL})
	return ctx
}

func (h *handlerTracer) TraceBatchQuery(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchQueryData) {
	if _, ok := cap.InfoFromContext(ctx); ok {
		_ = h.Handle(ctx, data.SQL) // it does not fail
	}
}

func (*handlerTracer) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}

func (*handlerTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (*handlerTracer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

func TestTraceOfAHandlerHasBeginAndCommit(t *testing.T) {
	t.Parallel()
	tracer := new(handlerTracer)
	s := newService(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = tracer })
	s.publish(t, s.start(t, harness.WithSubscriptions(harness.Subscribe("t", pgxstore.Handle(record)))), "t", numbers(1))
	tracer.WaitFor(t, []string{"begin", "commit"})
}
