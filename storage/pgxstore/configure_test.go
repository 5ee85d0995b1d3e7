package pgxstore_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/pgxtx"
)

type queryCounter struct{ atomic.Int64 }

func (c *queryCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.Add(1)
	return ctx
}

func (*queryCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func keepalivesOf(t *testing.T, s *site) (settings string) {
	t.Helper()
	const query = `SELECT concat_ws(' ', current_setting('tcp_keepalives_idle'), current_setting('tcp_keepalives_interval'), current_setting('tcp_keepalives_count'))`
	must(t, s.pool.QueryRow(t.Context(), query).Scan(&settings))
	return settings
}

func TestConfigureAppliesTheSettings(t *testing.T) {
	t.Parallel()
	s := newSite(t, pgxstore.Configure)
	cfg := s.pool.Config()
	if cfg.PingTimeout != time.Second || cfg.ConnConfig.ConnectTimeout != 5*time.Second || cfg.ConnConfig.Tracer != pgx.QueryTracer(pgxtx.Tracer{}) {
		t.Errorf("the timeouts are %s and %s, and the tracer is %#v", cfg.PingTimeout, cfg.ConnConfig.ConnectTimeout, cfg.ConnConfig.Tracer)
	}
	if got := keepalivesOf(t, s); got != "15 5 3" {
		t.Errorf("the keepalives are %s", got)
	}
	must(t, s.attempt(t.Context(), insert, s.accept(t)))

	cfg.ConnConfig.RuntimeParams["default_transaction_read_only"] = "on"
	if conn, err := pgx.ConnectConfig(t.Context(), cfg.ConnConfig); err == nil {
		t.Error("a server that accepts no writes is used")
		must(t, conn.Close(t.Context()))
	}
}

func TestConfigureKeepsWhatTheApplicationHasSet(t *testing.T) {
	t.Parallel()
	var queries queryCounter
	var validated, connected, added atomic.Bool
	own := func(cfg *pgxpool.Config) {
		cfg.PingTimeout = time.Minute
		cfg.ConnConfig.ConnectTimeout = time.Hour
		cfg.ConnConfig.RuntimeParams["tcp_keepalives_idle"] = "40"
		cfg.ConnConfig.Tracer = &queries
		cfg.ConnConfig.ValidateConnect = func(context.Context, *pgconn.PgConn) error {
			validated.Store(true)
			return nil
		}
		cfg.ConnConfig.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
			connected.Store(true)
			return conn.Exec(ctx, "SET tcp_keepalives_count = 7").Close()
		}
		cfg.AfterConnect = func(context.Context, *pgx.Conn) error {
			added.Store(true)
			return nil
		}
	}
	s := newSite(t, own, pgxstore.Configure)
	before := queries.Load()
	if got := keepalivesOf(t, s); got != "40 5 7" {
		t.Errorf("the keepalives are %s", got)
	}
	if queries.Load() == before || !validated.Load() || !connected.Load() || !added.Load() {
		t.Errorf("traced: %t, hooks: %t, %t, %t", queries.Load() > before, validated.Load(), connected.Load(), added.Load())
	}
	cfg := s.pool.Config()
	pgxstore.Configure(cfg)
	if cfg.PingTimeout != time.Minute || cfg.ConnConfig.ConnectTimeout != time.Hour || cfg.ConnConfig.Tracer != pgx.QueryTracer(pgxtx.Tracer{Next: &queries}) {
		t.Errorf("the timeouts are %s and %s, and the tracer is %#v", cfg.PingTimeout, cfg.ConnConfig.ConnectTimeout, cfg.ConnConfig.Tracer)
	}
}

func TestConfiguredPoolWorksBehindPgBouncer(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := siteAt(t, behindPgBouncer(t, newDatabase(t)), pgxstore.Configure)
	must(t, s.attempt(t.Context(), insert, s.accept(t)))
	if n := s.count(t, "x"); n != 1 {
		t.Errorf("the handler has written %d rows", n)
	}
}
