package postgres_test

import (
	"bytes"
	"context"
	"log"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/multitracer"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/postgres"
)

func TestUnknownPipeliningIsRefused(t *testing.T) {
	t.Parallel()
	for _, value := range []postgres.Pipelining{-1, postgres.PipeliningBehindPooler + 1} {
		_, err := postgres.Open("postgres://127.0.0.1/shop", postgres.Config{Pipelining: value})
		if err == nil || !strings.Contains(err.Error(), "Config.Pipelining") {
			t.Errorf("%d: %v", value, err)
		}
	}
}

//nolint:paralleltest // it redirects the default logger
func TestHookThatChangesTheTracerIsLoggedOnce(t *testing.T) {
	dsn := testenv.Postgres(t)
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	for want, change := range []func(*pgx.ConnConfig){
		func(c *pgx.ConnConfig) { c.RuntimeParams["application_name"] = "shop" },
		func(c *pgx.ConnConfig) { c.Tracer = multitracer.New() },
	} {
		logged.Reset()
		s, err := postgres.Open(dsn, postgres.Config{Tracer: multitracer.New(), BeforeConnect: func(_ context.Context, c *pgx.ConnConfig) error {
			change(c)
			return nil
		}})
		must(t, err)
		pool, err := s.DB().DB()
		must(t, err)
		pool.SetMaxIdleConns(0)
		for range 2 {
			must(t, pool.PingContext(t.Context()))
		}
		must(t, s.Close())
		if got := strings.Count(logged.String(), "set postgres.Config.Tracer"); got != want {
			t.Errorf("%d warnings, want %d:\n%s", got, want, &logged)
		}
	}
}
