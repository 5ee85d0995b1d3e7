package postgres_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/postgres"
)

func TestBeforeConnectIsAskedForEachConnection(t *testing.T) {
	t.Parallel()
	errNoToken := errors.New("no token")
	var name atomic.Pointer[string]
	s, err := postgres.Open(testenv.Postgres(t), postgres.Config{BeforeConnect: func(_ context.Context, c *pgx.ConnConfig) error {
		if name.Load() == nil {
			return errNoToken
		}
		c.RuntimeParams = map[string]string{"application_name": *name.Load()}
		return nil
	}})
	must(t, err)
	defer func() { must(t, s.Close()) }()
	pool, err := s.DB().DB()
	must(t, err)
	pool.SetMaxIdleConns(0)
	if err := pool.PingContext(t.Context()); !errors.Is(err, errNoToken) {
		t.Errorf("while the hook fails, a ping returns %v", err)
	}
	for _, want := range []string{"first", "second"} {
		name.Store(&want)
		var got string
		if err := pool.QueryRowContext(t.Context(), "SHOW application_name").Scan(&got); err != nil || got != want {
			t.Errorf("the connection has the name %q, want %q: %v", got, want, err)
		}
	}
}
