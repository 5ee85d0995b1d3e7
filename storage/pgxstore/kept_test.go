package pgxstore_test

import (
	"context"
	"database/sql/driver"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/capbus/gocap/internal/bridge/startctx"
	"github.com/capbus/gocap/internal/sqltx/tx/nativetx"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// The hook has no context, and runs on the goroutine of the engines' next statement.
func TestDeadlineEndsAfterReleaseOnAKeptConnection(t *testing.T) {
	t.Parallel()
	const unanswered = "unanswered"
	s := newSite(t, func(cfg *pgxpool.Config) {
		cfg.AfterRelease = func(conn *pgx.Conn) bool {
			if conn.PgConn().CustomData()[unanswered] == nil {
				return true
			}
			_, err := conn.Exec(context.WithoutCancel(t.Context()), "SELECT pg_sleep(3600)")
			return err == nil
		}
	})
	kept, err := nativetx.Of(s.DB()).SharedDB().Conn(t.Context())
	must(t, err)
	err = testwait.Call(t, "the reset", func() error {
		return kept.Raw(func(raw any) error {
			conn := raw.(*stdlib.Conn)
			conn.Conn().PgConn().CustomData()[unanswered] = true
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			return conn.ResetSession(ctx)
		})
	})
	if !errors.Is(err, driver.ErrBadConn) {
		t.Errorf("the reset returns %v, want ErrBadConn", err)
		must(t, kept.Close())
	}
}

func TestHooksRunAgainOnlyWhenAKeptConnectionPassesToAnotherBus(t *testing.T) {
	t.Parallel()
	var prepared atomic.Int64
	s := newSite(t, func(cfg *pgxpool.Config) {
		cfg.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) {
			if startctx.Of(ctx) != nil {
				prepared.Add(1)
			}
			return true, nil
		}
	})
	first := startctx.Mark(t.Context())
	second := startctx.Mark(t.Context())
	kept, err := nativetx.Of(s.DB()).SharedDB().Conn(first)
	must(t, err)
	defer func() { must(t, kept.Close()) }()
	want := []int64{1, 1, 2, 2, 3}
	for i, ctx := range []context.Context{first, first, second, second, first} {
		must(t, kept.Raw(func(raw any) error { return raw.(*stdlib.Conn).ResetSession(ctx) }))
		if got := prepared.Load(); got != want[i] {
			t.Errorf("before statement %d, the hook has run %d times, want %d", i+1, got, want[i])
		}
	}
}
