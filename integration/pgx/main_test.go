// Package pgx tests a bus on the store of package pgxstore.
package pgx

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

// service has a pool of pgx's default size, and a table effects (id text).
type service struct {
	dsn   string
	pool  *pgxpool.Pool
	store *gormstore.Store
}

func newService(t *testing.T, change ...func(*pgxpool.Config)) *service {
	t.Helper()
	s := &service{dsn: harness.NewPostgres(t)}
	harness.ExecPostgres(t, s.dsn, `CREATE TABLE effects (id text)`)
	cfg, err := pgxpool.ParseConfig(s.dsn)
	harness.Must(t, err)
	cfg.MaxConns = 4
	for _, f := range change {
		f(cfg)
	}
	s.pool, err = pgxpool.NewWithConfig(context.WithoutCancel(t.Context()), cfg)
	harness.Must(t, err)
	t.Cleanup(s.pool.Close)
	s.store = pgxstore.New(s.pool, pgxstore.Config{})
	t.Cleanup(func() { harness.Must(t, s.store.Close()) })
	return s
}

func (s *service) start(t *testing.T, change ...func(*cap.Options)) *cap.Bus {
	t.Helper()
	return harness.StartBus(t, s.store, memqueue.New(memqueue.Config{}), change...)
}

// publish publishes messages in one transaction of the application.
func (s *service) publish(t *testing.T, bus *cap.Bus, topic string, ids []string, opts ...cap.PublishOption) {
	t.Helper()
	harness.Must(t, pgx.BeginFunc(t.Context(), s.pool, func(tx pgx.Tx) error {
		for _, id := range ids {
			harness.Must(t, bus.Publish(t.Context(), tx, topic, id, opts...))
		}
		return nil
	}))
}

// wantEffects waits until n messages have succeeded, and then compares the effects.
func (s *service) wantEffects(t *testing.T, n int, want []string) {
	t.Helper()
	testwait.Eventually(t, "the messages have succeeded", func() bool { return s.count(t, "cap_received WHERE status = 2") >= n })
	harness.SameElements(t, harness.Strings(t, s.store.DB(), "SELECT id FROM effects"), want)
}

func (s *service) count(t *testing.T, from string) int {
	t.Helper()
	return harness.Int(t, s.store.DB(), "SELECT count(*) FROM "+from)
}

func record(ctx context.Context, tx pgx.Tx, id string) error {
	_, err := tx.Exec(ctx, `INSERT INTO effects (id) VALUES ($1)`, id)
	return err
}
