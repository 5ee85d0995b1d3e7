package repositories

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	entsql "entgo.io/ent/dialect/sql"
	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage/pgxstore"
)

// entTx hides its transaction, as the type does that ent generates with sql/execquery.
type entTx struct{ entMethods }

type entMethods interface {
	entsql.ExecQuerier
	driver.Tx
}

func TestBusInARepositorysTransaction(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		order := saga.Definition[int]{Name: "order", Steps: []saga.Step[int]{{Name: "saved", Action: saga.Send("step", func(n int) int { return n })}}}
		s.start(order.Coordinator(), saga.Participant("step", s.save))
		for name, wrap := range map[string]func(*sql.Tx) cap.Tx{
			"sql": func(tx *sql.Tx) cap.Tx { return tx },
			"ent": func(tx *sql.Tx) cap.Tx { return &entTx{tx} },
		} {
			id := cap.NewID()
			harness.Must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "insert", 8, cap.WithID(id), cap.WithDelay(time.Hour)))
			harness.Must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "insert", 9, cap.WithTimer(name), cap.WithDelay(time.Hour)))
			use := func(n int, end func(*sql.Tx) error) work {
				return s.inTx(func(ctx context.Context, inner *sql.Tx) error {
					tx := wrap(inner)
					_, err := order.Start(ctx, s.bus, tx, name, n)
					joined := cap.ContextWithTx(ctx, tx)
					return errors.Join(err, cap.Publish(ctx, tx, "insert", n+1, cap.WithTimer(name)),
						s.bus.Cancel(joined, id), s.gorm.WithContext(joined).Create(&item{n + 2}).Error, end(inner))
				})
			}
			s.commits(name, func(ctx context.Context) error {
				return errors.Join(use(4, (*sql.Tx).Rollback)(ctx), use(1, (*sql.Tx).Commit)(ctx))
			}, 1, 2, 3)
		}
	})
}

// With fx, a tracker gets the same *gorm.DB as the repositories.
func TestTrackerWithoutTxKeepsItsKey(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		tracker := gormtracker.New(s.gorm, gormtracker.Config{})
		harness.Must(s.T, tracker.Migrate(s.Context()))
		s.start()
		var calls atomic.Int64
		s.commits("Once", func(ctx context.Context) error {
			return errors.Join(tracker.Once(ctx, "mail", func(context.Context) error {
				calls.Add(1)
				return nil
			}), insert(ctx, s.sql, int(calls.Load())))
		}, 1)
	}, "sqlite", "postgres", "mariadb")
}

func TestSeveralResultSets(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		query := "SELECT 1; SELECT n FROM items WHERE n < 0; SELECT 2 UNION SELECT 3;"
		if s.is("mysql") {
			harness.Must(s.T, s.gorm.Exec("CREATE PROCEDURE sets() BEGIN "+query+" END").Error)
			query = "CALL sets()"
		}
		read := func(ctx context.Context) error {
			rows, err := s.sql.QueryContext(ctx, query)
			if err != nil {
				return err
			}
			defer rows.Close()
			for set := 0; set == 0 || rows.NextResultSet(); set++ {
				for rows.Next() {
					var n int
					err = errors.Join(err, rows.Scan(&n))
					err = errors.Join(err, insert(ctx, s.sql, 10*set+n))
				}
			}
			return errors.Join(err, rows.Err())
		}
		s.commits("in a transaction", read, 1, 22, 23)
		harness.Must(s.T, read(s.Context()))
		s.expect("on the pool", "", 1, 22, 23)
	}, "own pq", "mariadb")
}

func TestRowLevelSecurity(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start(harness.Subscribe("tenant", func(ctx context.Context, n int) error {
			db := s.gorm.WithContext(ctx)
			return errors.Join(
				db.Exec("SELECT set_config('role', current_database(), true), set_config('app.tenant', ?, true)", cap.TenantFromContext(ctx)).Error,
				s.inTx(func(ctx context.Context, tx *sql.Tx) error {
					return errors.Join(cap.Publish(ctx, tx, "insert", n+10), tx.Commit())
				})(ctx),
				func() error {
					s.refused("another tenant's row", db.Create(&item{n + 2}).Error, "row-level security")
					return s.save(ctx, n)
				}())
		}))
		role := harness.Strings(s.T, s.gorm, "SELECT quote_ident(current_database())")[0]
		exec := func(query string) { harness.Must(s.T, s.gorm.Exec(strings.ReplaceAll(query, "{role}", role)).Error) }
		exec(`CREATE ROLE {role}; GRANT ALL ON items TO {role}; GRANT INSERT, SELECT (id, seq) ON cap_published TO {role};
			ALTER TABLE items ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON items USING (n::text = current_setting('app.tenant'))`)
		defer exec("DROP OWNED BY {role}; DROP ROLE {role}")
		s.publish("1", "tenant", 1)
		s.publish("2", "tenant", 2)
		s.expect("tenants", "", 1, 2, 11, 12)
	}, "postgres", "pgx")
}

func TestPgxEnums(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgx")
	harness.Must(t, s.gorm.Exec("CREATE TYPE mood AS ENUM ('a', 'b')").Error)
	pool := pgxstore.ContextPool(s.store)
	harness.Must(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		ctx := cap.ContextWithTx(t.Context(), tx)
		types, err := tx.Conn().LoadTypes(ctx, []string{"mood", "_mood"})
		tx.Conn().TypeMap().RegisterTypes(types)
		return errors.Join(err, together(8, func(int) error {
			var one string
			var many []string
			err := pool.QueryRow(ctx, "SELECT 'a'::mood, $1::mood[]", []string{"b", "a"}).Scan(&one, &many)
			if one+strings.Join(many, "") != "aba" {
				t.Errorf("got %q and %q", one, many)
			}
			return err
		}))
	}))
}
