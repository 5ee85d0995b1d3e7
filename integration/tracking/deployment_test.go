package tracking

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"gorm.io/gorm"

	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/idempotency/trackertest"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

func TestMigrateNamesSchemaDifferences(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d database) {
		t.Helper()
		db := d.openNew(t).DB()
		for i, c := range []struct{ from, to, want string }{
			{" PRIMARY KEY", "", "lacks primary key (key_hash)"},
			{"added_at", "created", "lacks column added_at"},
			{"\tadded_at", "tenant int NOT NULL, added_at", "lacks a default for column tenant"},
			{"\tadded_at", "note int, added_at", ""},
			{"BINARY(32)", "BINARY(8)", "type binary(8) instead of binary(32)"},
			{"repeats BIGINT", "repeats TINYINT", "type tinyint instead of bigint"},
			{"NULL PRIMARY KEY,\n\tadded_at BIGINT", "NULL, PRIMARY KEY (key_hash(2)), added_at BIGINT", "lacks primary key (key_hash)"},
			{"bytea", "text", "type text instead of bytea"},
			{"InnoDB", "MyISAM", "lacks a transactional engine"},
		} {
			cfg := gormtracker.Config{TablePrefix: fmt.Sprintf("t%d_", i)}
			script, err := gormtracker.Schema(db.Name(), cfg)
			must(t, err)
			create, _, _ := strings.Cut(script, ";")
			if !strings.Contains(create, c.from) {
				continue // a case of another dialect
			}
			must(t, db.Exec(strings.ReplaceAll(create, c.from, c.to)).Error)
			err = gormtracker.New(db, cfg).Migrate(t.Context())
			if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("%q replaced by %q: got %v, want %q", c.from, c.to, err, c.want)
			}
		}
	})
}

func TestPurgeUnderLogicalReplication(t *testing.T) {
	t.Parallel()
	db := databases()[1].openNew(t).DB()
	must(t, db.Exec("CREATE PUBLICATION p FOR ALL TABLES").Error)
	tr := tracker(t, db, gormtracker.Config{Retention: time.Microsecond})
	must(t, tr.Once(t.Context(), "a", nothing))
	if n, err := tr.Purge(t.Context()); n != 1 || err != nil {
		t.Errorf("Purge: %d, %v", n, err)
	}
}

// wrappedPool hides the *sql.DB and its transactions, as tracing and sharding plugins do.
type wrappedPool struct {
	gorm.ConnPool

	db *sql.DB
}

func (p *wrappedPool) BeginTx(ctx context.Context, opts *sql.TxOptions) (gorm.ConnPool, error) {
	tx, err := p.db.BeginTx(ctx, opts)
	return &struct{ gorm.Tx }{tx}, err
}

func TestConformanceOnAWrappedPool(t *testing.T) {
	t.Parallel()
	db := databases()[1].openNew(t).DB().WithContext(t.Context())
	pool, err := db.DB()
	must(t, err)
	db.Statement.ConnPool = &wrappedPool{pool, pool}
	tr := tracker(t, db, gormtracker.Config{})
	trackertest.Run(t, func(testing.TB) idempotency.Tracker { return tr })
}

// The savepoint of a failing Once includes the key of a concurrent call that has returned
// nil. The transaction must not commit without that key.
func TestFailedOnceDoesNotSilentlyUndoAnotherCall(t *testing.T) {
	t.Parallel()
	eachTracker(t, func(t *testing.T, db *gorm.DB, tr *gormtracker.Tracker) {
		t.Helper()
		for name, other := range map[string]func(tx *gorm.DB) error{
			"Once":            func(tx *gorm.DB) error { return tr.In(tx).Once(t.Context(), "b", nothing) },
			"MarkAsProcessed": func(tx *gorm.DB) error { return tr.In(tx).MarkAsProcessed(t.Context(), "b") },
		} {
			tx := db.Begin()
			err := tr.In(tx).Once(t.Context(), "a", func(context.Context) error {
				done := make(chan error)
				go func() { done <- other(tx) }()
				must(t, <-done)
				return errNo
			})
			if !errors.Is(err, errNo) || tx.Commit().Error == nil {
				t.Errorf("%s: want fn's error and a failing commit; Once returned %v", name, err)
			}
		}
	})
}

func TestSilentDatabaseDoesNotOutlastTheContext(t *testing.T) {
	t.Parallel()
	for _, d := range databases()[1:] {
		t.Run(d.name, func(t *testing.T) {
			t.Parallel()
			cancelWhileSilent(t, d)
		})
	}
}

//nolint:paralleltest // timed tests run alone
func TestTimedCancelWhileSilent(t *testing.T) {
	testenv.Timed(t)
	for _, d := range databases()[1:] {
		t.Run(d.name, func(t *testing.T) {
			for statement, took := range cancelWhileSilent(t, d) {
				testenv.WantWithin(t, statement, took, 3*time.Second) // a rollback is awaited for 5 s
			}
		})
	}
}

// cancelWhileSilent cancels calls whose statements get no reply, and returns how long each
// took to end.
func cancelWhileSilent(t *testing.T, d database) map[string]time.Duration {
	t.Helper()
	took := map[string]time.Duration{}
	dsn := d.create(t)
	addr := serverAddr(t, d, dsn)
	hole := testenv.NewHole(t, addr)
	db := d.openAt(t, strings.Replace(dsn, addr, hole.Addr, 1)).DB()
	tr := tracker(t, db, gormtracker.Config{})
	fail := func(context.Context) error { return errNo }
	tx := db.Begin()
	defer tx.Rollback()
	for statement, call := range map[string]func(context.Context) error{
		"CAP_PROCESSED": tr.Migrate,
		"DELETE":        func(ctx context.Context) error { _, err := tr.Purge(ctx); return err },
		"INSERT":        func(ctx context.Context) error { return tr.Once(ctx, "a", nothing) },
		"COMMIT":        func(ctx context.Context) error { return tr.Once(ctx, "b", nothing) },
		"ROLLBACK":      func(ctx context.Context) error { return tr.Once(ctx, "c", fail) },
		"ROLLBACK TO":   func(ctx context.Context) error { return tr.In(tx).Once(ctx, "d", fail) },
	} {
		ctx, cancel := context.WithCancel(t.Context())
		silent, done := hole.ForgetAt(statement), make(chan error, 1)
		go func() { done <- call(ctx) }()
		select {
		case <-silent:
		case err := <-done:
			t.Fatalf("%s was not sent: %v", statement, err)
		}
		began := time.Now()
		cancel()
		if testwait.Receive(t, "the end of "+statement, done) == nil {
			t.Errorf("%s succeeded without a reply", statement)
		}
		took[statement] = time.Since(began)
		hole.Open()
	}
	return took
}

func serverAddr(t *testing.T, d database, dsn string) string {
	t.Helper()
	if d.name == "mariadb" {
		c, err := driver.ParseDSN(dsn)
		must(t, err)
		return c.Addr
	}
	u, err := url.Parse(dsn)
	must(t, err)
	return u.Host
}
