package adopting

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	_ "github.com/lib/pq"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// openDB returns an application's pool with the table effects, and a store on it.
func openDB(t *testing.T, driver string) (*sql.DB, *gormstore.Store) {
	t.Helper()
	open, dsn := postgres.OpenDB, ""
	switch driver {
	case "mysql":
		open, dsn = mysql.OpenDB, harness.NewDSN(t, "mariadb")
	case "sqlite":
		open, dsn = sqlite.OpenDB, harness.SQLitePath(t)+"?_txlock=immediate&_pragma=busy_timeout(30000)&_pragma=journal_mode(WAL)"
	default:
		dsn = harness.NewPostgres(t)
	}
	db, err := sql.Open(driver, dsn)
	harness.Must(t, err)
	_, err = closing(t, db).ExecContext(t.Context(), "CREATE TABLE effects (id text)")
	harness.Must(t, err)
	store, err := open(db, gormstore.Config{})
	harness.Must(t, err)
	return db, closing(t, store)
}

func effects(t *testing.T, db *sql.DB) (all []string) {
	t.Helper()
	rows, err := db.QueryContext(t.Context(), "SELECT id FROM effects")
	harness.Must(t, err)
	defer rows.Close()
	for rows.Next() {
		var id string
		harness.Must(t, rows.Scan(&id))
		all = append(all, id)
	}
	harness.Must(t, rows.Err())
	return all
}

func TestStoreOnTheApplicationsPool(t *testing.T) {
	t.Parallel()
	audit := func(next subscribe.Handler) subscribe.Handler {
		return subscribe.HandlerFunc(gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, m *cap.Message) error {
			if _, err := tx.ExecContext(ctx, "INSERT INTO effects VALUES ('middleware')"); err != nil {
				return err
			}
			return next.Handle(ctx, m)
		}))
	}
	for _, driver := range []string{"pgx", "postgres", "mysql", "sqlite"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			db, store := openDB(t, driver)
			var attempts atomic.Int64
			handler := gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, _ string) error {
				if _, err := tx.ExecContext(ctx, "INSERT INTO effects VALUES ('handler')"); err != nil || attempts.Add(1) > 1 {
					return err
				}
				return errors.New("the first attempt is rolled back")
			})
			bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", handler, subscribe.With(audit))))
			for _, end := range []func(*sql.Tx) error{(*sql.Tx).Rollback, (*sql.Tx).Commit} {
				tx, err := db.BeginTx(t.Context(), nil)
				harness.Must(t, err)
				harness.Must(t, errors.Join(bus.Publish(t.Context(), tx, "t", ""), end(tx)))
			}
			harness.WaitIdle(t, store.DB())
			harness.Stop(t, bus)
			harness.Must(t, store.Close())
			harness.SameElements(t, effects(t, db), []string{"handler", "middleware"})
		})
	}
}

func TestMySQLStoreStaysInThePoolsDatabase(t *testing.T) {
	t.Parallel()
	db, store := openDB(t, "mysql")
	j := new(harness.Journal)
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", j.Handle)))
	tx, err := db.BeginTx(t.Context(), nil)
	harness.Must(t, err)
	_, err = tx.ExecContext(t.Context(), "USE information_schema")
	harness.Must(t, errors.Join(err, bus.Publish(t.Context(), tx, "t", "here"), tx.Commit()))
	wantExactly(t, j, "here")
}

func TestOpenDBGivesUpOnAnExhaustedPool(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db, err := sql.Open("sqlite", ":memory:") // no statement reaches the driver
		harness.Must(t, err)
		closing(t, db).SetMaxOpenConns(1)
		conn, err := db.Conn(t.Context())
		harness.Must(t, err)
		for _, open := range []func(*sql.DB, gormstore.Config) (*gormstore.Store, error){mysql.OpenDB, sqlite.OpenDB} {
			if _, err := open(db, gormstore.Config{}); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("OpenDB returned %v", err)
			}
		}
		harness.Must(t, errors.Join(conn.Close(), db.PingContext(t.Context())))
	})
}
