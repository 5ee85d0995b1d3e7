// Package slow tests the guarantees while a server is slow, crowded or bloated, but still answers.
package slow

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

// opener opens a store on PostgreSQL, which is closed when the test ends.
type opener func(t *testing.T, dsn string) *gormstore.Store

const poolSize = 20

func openPostgres(t *testing.T, dsn string) *gormstore.Store {
	t.Helper()
	return harness.OpenStore(t, "postgres", dsn, poolSize)
}

func openPgx(t *testing.T, dsn string) *gormstore.Store {
	t.Helper()
	cfg, err := pgxpool.ParseConfig(dsn)
	harness.Must(t, err)
	return openPgxWith(t, cfg)
}

func openPgxWith(t *testing.T, cfg *pgxpool.Config) *gormstore.Store {
	t.Helper()
	cfg.MaxConns = poolSize
	pool, err := pgxpool.NewWithConfig(context.WithoutCancel(t.Context()), cfg)
	harness.Must(t, err)
	t.Cleanup(pool.Close)
	store := pgxstore.New(pool, pgxstore.Config{})
	store.DB().Logger = harness.QuietGORM().Logger
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	return store
}

// eachStore runs a parallel subtest for each of the two stores for PostgreSQL.
func eachStore(t *testing.T, test func(t *testing.T, open opener)) {
	t.Helper()
	for name, open := range map[string]opener{"postgres": openPostgres, "pgxstore": openPgx} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, open)
		})
	}
}

// count runs a query that returns one number, and returns -1 while the database does not answer.
func count(db *gorm.DB, query string) int {
	var n int
	if db.Raw(query).Scan(&n).Error != nil {
		return -1
	}
	return n
}
