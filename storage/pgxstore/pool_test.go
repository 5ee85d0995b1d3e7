package pgxstore_test

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/pgxtx"
)

func TestNilPoolIsReported(t *testing.T) {
	t.Parallel()
	s := pgxstore.New(nil, pgxstore.Config{})
	if err := s.Check(t.Context()); err == nil || !strings.Contains(err.Error(), "the pool is nil") {
		t.Error(err)
	}
	must(t, s.Close())
}

func TestPublishInTheApplicationsTransaction(t *testing.T) {
	t.Parallel()
	s := newSite(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = pgxtx.Tracer{} })
	for _, commit := range []bool{false, true} {
		tx, err := s.pool.Begin(t.Context())
		must(t, err)
		w := sqltest.Bind(t, s, tx)
		must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
		reported := make(chan bool, 1)
		w.(storage.EndNotifier).OnEnd(func(committed bool) { reported <- committed })
		if commit {
			must(t, tx.Commit(t.Context()))
		} else {
			must(t, tx.Rollback(t.Context()))
		}
		if got := testwait.Receive(t, "the end", reported); got != commit {
			t.Errorf("committed is %t", got)
		}
		if err := w.Append(t.Context(), sqltest.Outgoing(0)); !errors.Is(err, storage.ErrTxDone) {
			t.Errorf("after the end: %v", err)
		}
	}
	sqltest.Publish(t, s.Store, sqltest.Outgoing(0)) // with gorm
	if n := s.count(t, "cap_published"); n != 2 {
		t.Errorf("%d messages", n)
	}
	var wrong *storage.TxTypeError
	if _, err := s.Bind(s.pool); !errors.As(err, &wrong) {
		t.Errorf("the pool as a transaction: %v", err)
	}
}

func TestHeartbeatsSurviveAnExhaustedPool(t *testing.T) {
	t.Parallel()
	var connected, prepared, closed atomic.Int64
	s := newSite(t, func(c *pgxpool.Config) {
		database := c.ConnConfig.Database
		c.MaxConns, c.ConnConfig.Database = 1, "unknown without the hook"
		c.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error { c.Database = database; return nil }
		c.AfterConnect = func(context.Context, *pgx.Conn) error { connected.Add(1); return nil }
		c.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { prepared.Add(1); return true, nil }
		c.BeforeClose = func(*pgx.Conn) { closed.Add(1) }
	})
	only, err := s.pool.Acquire(t.Context())
	must(t, err)
	defer only.Release()
	beat := func() {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
		defer cancel()
		must(t, s.member.Beat(ctx))
	}
	before := prepared.Load()
	beat()
	beat()
	_, err = only.Exec(t.Context(), `SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()`)
	must(t, err)
	beat()
	only.Release()
	if c, p := connected.Load(), prepared.Load()-before; c != 3 || p != 2 {
		t.Errorf("%d connections, %d of them prepared for heartbeats; want the pool's, one for heartbeats and its replacement", c, p)
	}
	must(t, s.member.Leave(t.Context()))
	if n := closed.Load(); n != 2 {
		t.Errorf("%d connections are closed after the last member has left, want 2", n)
	}
	must(t, s.Close())
	must(t, s.pool.Ping(t.Context()))
}

// behindHole returns a site whose network can drop its connections silently.
func behindHole(t *testing.T) (*site, *testenv.Hole) {
	t.Helper()
	u, err := url.Parse(newDatabase(t))
	must(t, err)
	hole := testenv.NewHole(t, u.Host)
	u.Host = hole.Addr
	s := siteAt(t, u.String())
	t.Cleanup(hole.Drop) // the pool would wait for its silent connections
	return s, hole
}

func TestHeartbeatReplacesASilentConnection(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s, hole := behindHole(t)
	must(t, s.member.Beat(t.Context()))
	hole.Forget()
	testwait.Eventually(t, "a heartbeat succeeds", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		return s.member.Beat(ctx) == nil
	})
}

func TestCommitWithoutAReplyEndsWithItsContext(t *testing.T) {
	t.Parallel()
	s, hole := behindHole(t)
	success := s.accept(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	sent := hole.ForgetAt("ownership lost")
	result := make(chan error, 1)
	go func() { result <- s.attempt(ctx, insert, success) }()
	testwait.Receive(t, "the commit is sent", sent)
	cancel()
	if err := testwait.Receive(t, "the commit returns", result); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

func TestHeartbeatsUseThePoolIfTheServerAllowsNoMore(t *testing.T) {
	t.Parallel()
	var full atomic.Bool
	s := newSite(t, func(c *pgxpool.Config) {
		c.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
			if full.Load() {
				return errors.New("too many clients")
			}
			return nil
		}
	})
	full.Store(true)
	must(t, s.member.Beat(t.Context()))
}

func TestAConnectionThatClosesInPrepareConnIsReplaced(t *testing.T) {
	t.Parallel()
	var interrupt atomic.Bool
	s := newSite(t, func(c *pgxpool.Config) {
		c.MaxConns = 1
		c.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false } // as in a busy pool
		c.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
			if interrupt.Swap(false) {
				return true, errors.Join(context.Canceled, conn.Close(ctx)) // as pgx does when ctx ends
			}
			_, err := conn.Exec(ctx, "SELECT set_config('app.tenant', $1, false)", "")
			return true, err
		}
	})
	for name, use := range map[string]func() error{
		"an engine's statement": func() error { return s.DB().WithContext(t.Context()).Exec("SELECT 1").Error },
		"a transaction": func() error {
			tx, err := s.Begin(t.Context())
			if err != nil {
				return err
			}
			return tx.Rollback()
		},
	} {
		interrupt.Store(true)
		if err := s.pool.Ping(t.Context()); !errors.Is(err, context.Canceled) {
			t.Fatalf("the interrupted call before %s: %v", name, err)
		}
		if err := use(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// acquireHooks is a tracer that calls before and after around each Acquire of a pool.
type acquireHooks struct {
	pgxtx.Tracer

	before func(context.Context)
	after  func(context.Context, error)
}

func (h acquireHooks) TraceAcquireStart(ctx context.Context, _ *pgxpool.Pool, _ pgxpool.TraceAcquireStartData) context.Context {
	h.before(ctx)
	return ctx
}

func (h acquireHooks) TraceAcquireEnd(ctx context.Context, _ *pgxpool.Pool, data pgxpool.TraceAcquireEndData) {
	h.after(ctx, data.Err)
}

// In an exhausted pool, a closed connection passes from one waiting call to the next, and is never idle.
func TestAClosedConnectionIsReplacedInAnExhaustedPool(t *testing.T) {
	t.Parallel()
	type role struct{}
	as := func(name string) context.Context { return context.WithValue(t.Context(), role{}, name) }
	var s *site
	holds, finish := make(chan struct{}, 1), func() {}
	s = newSite(t, withoutPings, func(c *pgxpool.Config) {
		c.MaxConns = 1
		c.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
			switch ctx.Value(role{}) {
			case "interrupted":
				return true, errors.Join(context.Canceled, conn.Close(ctx))
			case "next in line":
				holds <- struct{}{}
				<-ctx.Done()
				return true, ctx.Err()
			}
			_, err := conn.Exec(ctx, "SELECT set_config('app.tenant', $1, false)", "")
			return true, err
		}
		c.ConnConfig.Tracer = acquireHooks{
			before: func(ctx context.Context) {
				if ctx.Value(role{}) == "store" {
					finish()
				}
			},
			after: func(ctx context.Context, err error) { //nolint:contextcheck // it starts an unrelated call
				if ctx.Value(role{}) == "store" && err != nil {
					var next context.Context
					next, finish = context.WithCancel(as("next in line")) //nolint:gosec // the next Acquire, or the end of the test, cancels it
					go func() { _ = s.pool.Ping(next) }()
					testwait.Receive(t, "the next call's hook", holds)
				}
			},
		}
	})
	defer func() { finish() }()
	if err := s.pool.Ping(as("interrupted")); !errors.Is(err, context.Canceled) {
		t.Fatalf("the interrupted call: %v", err)
	}
	tx, err := s.Begin(as("store"))
	must(t, err)
	must(t, tx.Rollback())
}
