package pgxstore_test

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
)

// A handler that ignores its context must keep neither its locks nor its place in the pool.
func TestEndOfContextFreesLocksAndConnection(t *testing.T) {
	t.Parallel()
	s := newSite(t, func(c *pgxpool.Config) { c.MaxConns = 1 })
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := s.attempt(ctx, func(ctx context.Context, tx pgx.Tx) error {
		must(t, insert(ctx, tx))
		cancel()
		ctx = context.WithoutCancel(ctx)
		must(t, testwait.Call(t, "the table is free", func() error {
			_, err := s.pool.Exec(ctx, `TRUNCATE x`)
			return err
		}))
		if err := insert(ctx, tx); !errors.Is(err, context.Canceled) {
			t.Errorf("a statement afterwards: %v", err)
		}
		return nil
	}, s.accept(t))
	if n := s.count(t, "x"); !errors.Is(err, context.Canceled) || n != 0 {
		t.Errorf("%d rows, %v", n, err)
	}
}

func TestConnectionThatDiedInThePoolCostsNoAttempt(t *testing.T) {
	t.Parallel()
	s := newSite(t, withoutPings, func(c *pgxpool.Config) { c.MaxConns = 1 })
	success := s.accept(t)
	onServer(t, s.dsn, `SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()`)
	if err := s.attempt(t.Context(), insert, success); !errors.Is(err, storage.ErrConflict) {
		t.Errorf("%v, want ErrConflict", err)
	}
	must(t, s.attempt(t.Context(), insert, success))
}

// cutConn ends without an error message, as when a proxy closes it or the server crashes.
type cutConn struct {
	net.Conn

	cut *atomic.Bool
}

func (c cutConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.cut.Swap(false) {
		return 0, io.EOF
	}
	return n, err
}

func TestConnectionThatWasCutInThePoolCostsNoAttempt(t *testing.T) {
	t.Parallel()
	var cut atomic.Bool
	s := newSite(t, withoutPings, func(c *pgxpool.Config) {
		c.MaxConns = 1
		c.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return cutConn{conn, &cut}, err
		}
	})
	success := s.accept(t)
	cut.Store(true)
	if err := s.attempt(t.Context(), insert, success); !errors.Is(err, storage.ErrConflict) {
		t.Errorf("%v, want ErrConflict", err)
	}
	must(t, s.attempt(t.Context(), insert, success))
}
