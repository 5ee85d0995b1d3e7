package tracking

import (
	"context"
	"errors"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"gorm.io/gorm"

	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
)

func nothing(context.Context) error { return nil }

func TestManyMigrateAtOnce(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d database) {
		t.Helper()
		db := d.openNew(t).DB()
		tr := gormtracker.New(db, gormtracker.Config{})
		if err := tr.Once(t.Context(), "a", nothing); err == nil {
			t.Error("without a table, Once returns nil")
		}
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				if err := tr.Migrate(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if err := tr.Once(t.Context(), "a", nothing); err != nil {
			t.Error(err)
		}
	})
}

func TestMigrateOnALockedFileGivesTheCauseBeforeTheRemedy(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "cap.db")
	open := func(busyTimeout time.Duration) *gorm.DB {
		store, err := sqlite.Open(path, sqlite.Config{BusyTimeout: busyTimeout})
		must(t, err)
		t.Cleanup(func() { must(t, store.Close()) })
		return store.DB()
	}
	db := open(10 * time.Millisecond)
	writer := open(time.Minute).Begin()
	must(t, writer.Error)
	err := gormtracker.New(db, gormtracker.Config{}).Migrate(t.Context())
	must(t, writer.Rollback().Error)
	want := regexp.MustCompile(`(?s)creating the table failed: .*; if this user lacks DDL rights`)
	if err == nil || !want.MatchString(err.Error()) {
		t.Errorf("got %v, want a match of %s", err, want)
	}
}

func TestMigrateRefusesAnUnloggedTable(t *testing.T) {
	t.Parallel()
	store, err := postgres.Open(postgresDatabase(t), postgres.Config{GORM: quiet()})
	must(t, err)
	t.Cleanup(func() { must(t, store.Close()) })
	migrate := func() error { return gormtracker.New(store.DB(), gormtracker.Config{}).Migrate(t.Context()) }
	must(t, migrate())
	must(t, store.DB().Exec("ALTER TABLE cap_processed SET UNLOGGED").Error)
	err = migrate()
	if err == nil || !strings.Contains(err.Error(), "UNLOGGED") {
		t.Fatalf("Migrate returned %v", err)
	}
	must(t, store.DB().Exec(strings.Split(err.Error(), "`")[1]).Error)
	must(t, migrate())
}

// A prefix and a schema that must be quoted.
func TestPrefixAndSchema(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d database) {
		t.Helper()
		db := d.openNew(t).DB()
		cfg := gormtracker.Config{TablePrefix: "Select_"}
		if d.name != "sqlite" {
			cfg.Schema = strings.ReplaceAll(newName(), "_", "-") + ` ?$1%{now}@x.\`
			pool, err := db.DB() // gorm would replace the question mark
			must(t, err)
			exec := func(q string) { _, err := pool.ExecContext(context.WithoutCancel(t.Context()), q); must(t, err) }
			quoted := `"` + cfg.Schema + `"`
			if d.name == "mariadb" {
				quoted = "`" + cfg.Schema + "`"
				t.Cleanup(func() { exec("DROP DATABASE " + quoted) })
			}
			exec("CREATE SCHEMA " + quoted)
		}
		special, plain := gormtracker.New(db, cfg), gormtracker.New(db, gormtracker.Config{})
		must(t, special.Migrate(t.Context()))
		must(t, plain.Migrate(t.Context()))
		must(t, special.MarkAsProcessed(t.Context(), "a"))
		wantKeys(t, special, map[string]bool{"a": true})
		wantKeys(t, plain, map[string]bool{"a": false})
		if n, err := special.Purge(t.Context()); n != 0 || err != nil {
			t.Errorf("Purge: %d, %v", n, err)
		}
		must(t, special.Once(t.Context(), "a", func(context.Context) error { t.Error("fn ran again"); return nil }))
	})
}

// What Schema prints, applied by other means, is what the tracker works with.
func TestTableMadeByOtherMeans(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d database) {
		t.Helper()
		db := d.openNew(t).DB()
		text, err := gormtracker.Schema(db.Name(), gormtracker.Config{})
		must(t, err)
		for q := range strings.SplitSeq(strings.TrimSuffix(text, ";\n"), ";\n") {
			must(t, db.Exec(q).Error)
		}
		tr := gormtracker.New(db, gormtracker.Config{})
		must(t, tr.Migrate(t.Context()))
		must(t, tr.MarkAsProcessed(t.Context(), "a"))
		wantKeys(t, tr, map[string]bool{"a": true})
	})
}

// clientFoundRows makes the driver count rows that are found, not changed.
func TestFoundRowsAreNoNewKeys(t *testing.T) {
	t.Parallel()
	d := databases()[2]
	dsn, err := driver.ParseDSN(d.create(t))
	must(t, err)
	dsn.ClientFoundRows = true
	tr := tracker(t, d.openAt(t, dsn.FormatDSN()).DB(), gormtracker.Config{})
	must(t, tr.Once(t.Context(), "a", nothing))
	for range 3 {
		must(t, tr.Once(t.Context(), "a", func(context.Context) error { t.Error("fn ran again"); return nil }))
	}
}

// A database that does not let a statement wait any longer: the key is in
// progress, not done.
func TestLockTimeoutIsReportedAsInProgress(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d database) {
		t.Helper()
		set := map[string]string{"postgres": "SET LOCAL lock_timeout = 50", "mariadb": "SET innodb_lock_wait_timeout = 1"}[d.name]
		if set == "" {
			return // SQLite has one lock, which may be held for any other reason
		}
		db := d.openNew(t).DB()
		tr := tracker(t, db, gormtracker.Config{})
		holder := db.Begin()
		must(t, holder.Error)
		must(t, tr.In(holder).Once(t.Context(), "a", nothing))
		err := db.Transaction(func(tx *gorm.DB) error {
			must(t, tx.Exec(set).Error)
			err := tr.In(tx).Once(t.Context(), "a", func(context.Context) error { t.Error("fn ran"); return nil })
			if !errors.Is(err, idempotency.ErrInProgress) {
				t.Errorf("error %v, want ErrInProgress", err)
			}
			return tr.In(tx).Once(t.Context(), "b", nothing) // the transaction goes on
		})
		must(t, err)
		must(t, holder.Rollback().Error)
		wantKeys(t, tr, map[string]bool{"a": false, "b": true})
	})
}

func TestUnusableArgumentsAreReported(t *testing.T) {
	t.Parallel()
	d := databases()[0]
	db := d.openNew(t).DB()
	good := tracker(t, db, gormtracker.Config{})
	tx := db.Begin()
	must(t, tx.Error)
	defer tx.Rollback()
	dry := db.Session(&gorm.Session{DryRun: true})
	for want, tr := range map[string]*gormtracker.Tracker{
		"is nil, or not opened":                    gormtracker.New(nil, gormtracker.Config{}),
		"DryRun mode":                              gormtracker.New(dry, gormtracker.Config{}),
		"is in a transaction; give New one":        gormtracker.New(tx, gormtracker.Config{}),
		"SQLite has no schemas":                    gormtracker.New(db, gormtracker.Config{Schema: "x"}),
		"is not in a transaction; use the one":     good.In(db),
		"Config.Tx returned a string":              gormtracker.New(db, gormtracker.Config{Tx: func(context.Context) (any, error) { return "tx", nil }}),
		"Config.Tx: the context has none of a bus": gormtracker.New(db, gormtracker.Config{Tx: func(context.Context) (any, error) { return nil, errors.New("the context has none of a bus") }}),
	} {
		_, has := tr.HasProcessed(t.Context(), "a")
		once := tr.Once(t.Context(), "a", func(context.Context) error { t.Error("fn ran"); return nil })
		for _, err := range []error{has, once, tr.MarkAsProcessed(t.Context(), "a")} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("error %v does not say %q", err, want)
			}
		}
	}
}
