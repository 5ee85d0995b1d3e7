package tracking

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/idempotency/trackertest"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// withTenant runs a test on a pool of one connection, beside a schema with a copy of the
// table. use is the statement that switches to it.
func withTenant(t *testing.T, f func(t *testing.T, db *gorm.DB, tenant, use string)) {
	t.Helper()
	testenv.Full(t)
	for _, d := range databases()[1:] {
		t.Run(d.name, func(t *testing.T) {
			t.Parallel()
			db, tenant, use := d.openNew(t).DB(), newName(), "SET search_path = "
			must(t, db.Exec("CREATE SCHEMA "+tenant).Error)
			if d.name == "mariadb" {
				use = "USE "
				t.Cleanup(func() { must(t, db.Exec("DROP DATABASE "+tenant).Error) })
			}
			tracker(t, db, gormtracker.Config{Schema: tenant})
			pool, err := db.DB()
			must(t, err)
			pool.SetMaxOpenConns(1)
			f(t, db, tenant, use+tenant)
		})
	}
}

func TestAnotherSchemaInTheSessionRepeatsNoEffect(t *testing.T) {
	t.Parallel()
	withTenant(t, func(t *testing.T, db *gorm.DB, _, use string) {
		t.Helper()
		again := func(context.Context) error { t.Error("fn ran again"); return nil }
		migrated, used := tracker(t, db, gormtracker.Config{}), gormtracker.New(db, gormtracker.Config{})
		must(t, used.MarkAsProcessed(t.Context(), "a"))
		must(t, db.Transaction(func(tx *gorm.DB) error {
			must(t, gormtracker.New(db, gormtracker.Config{}).In(tx).Once(t.Context(), "a", again)) // no connection is free
			must(t, tx.Exec(use).Error)
			return migrated.In(tx).Once(t.Context(), "a", again)
		}))
		must(t, used.Once(t.Context(), "a", again))
		wantKeys(t, migrated, map[string]bool{"a": true})
	})
}

func TestDatabaseOfTheDSNIsUsedAfterUSE(t *testing.T) {
	t.Parallel()
	withTenant(t, func(t *testing.T, db *gorm.DB, _, use string) {
		t.Helper()
		if db.Name() != "mysql" {
			return
		}
		again := func(context.Context) error { t.Error("fn ran again"); return nil }
		must(t, tracker(t, db, gormtracker.Config{}).MarkAsProcessed(t.Context(), "a"))
		must(t, db.Exec(use).Error)
		restarted := gormtracker.New(db, gormtracker.Config{})
		must(t, db.Transaction(func(tx *gorm.DB) error { return restarted.In(tx).Once(t.Context(), "a", again) })) // no connection is free
		must(t, restarted.Once(t.Context(), "a", again))
	})
}

// An earlier release followed the search_path of the caller's transaction.
func TestKeysInATenantsCopyAreNotIgnored(t *testing.T) {
	t.Parallel()
	withTenant(t, func(t *testing.T, db *gorm.DB, tenant, use string) {
		t.Helper()
		if db.Name() != "postgres" {
			return
		}
		tr := tracker(t, db, gormtracker.Config{})
		must(t, gormtracker.New(db, gormtracker.Config{Schema: tenant}).MarkAsProcessed(t.Context(), "a"))
		err := db.Transaction(func(tx *gorm.DB) error { return tr.In(tx.Exec(use)).Once(t.Context(), "a", nothing) })
		if !strings.Contains(fmt.Sprint(err), "Config.Schema") {
			t.Errorf("got %v", err)
		}
	})
}

func TestRolesAndAMissingSchema(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	db, role := databases()[1].openNew(t).DB(), newName()
	tr := tracker(t, db, gormtracker.Config{Schema: "cap"})
	must(t, db.Exec("CREATE ROLE "+role).Error)
	t.Cleanup(func() { must(t, db.Exec("DROP OWNED BY "+role+"; DROP ROLE "+role).Error) })
	must(t, tr.Once(t.Context(), "a", func(ctx context.Context) error {
		tx, _ := gormtracker.TxFromContext(ctx)
		return tx.Exec("SET LOCAL ROLE " + role).Error
	}))
	must(t, db.Exec("GRANT USAGE, CREATE ON SCHEMA cap TO "+role+"; GRANT SELECT, INSERT ON cap.cap_processed TO "+role).Error)
	must(t, db.Connection(func(conn *gorm.DB) error {
		defer conn.Exec("RESET ROLE")
		must(t, conn.Exec("SET ROLE "+role).Error)
		must(t, gormtracker.New(conn, gormtracker.Config{Schema: "cap", TablePrefix: "own_"}).Migrate(t.Context()))
		return conn.Transaction(func(tx *gorm.DB) error { return tr.In(tx).Once(t.Context(), "b", nothing) })
	}))
	wantKeys(t, tr, map[string]bool{"a": true, "b": true})
}

func TestConformanceAtSerializable(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	d := databases()[1]
	db := d.openAt(t, d.create(t)+"&default_transaction_isolation=serializable").DB()
	tr := tracker(t, db, gormtracker.Config{})
	trackertest.Run(t, func(testing.TB) idempotency.Tracker { return tr }, trackertest.WithPatience(2*time.Minute))
}

func TestReplacedMariaDBTableIsVerifiedAgain(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	db := databases()[2].openNew(t).DB()
	tr := tracker(t, db, gormtracker.Config{})
	must(t, db.Exec("ALTER TABLE cap_processed DROP PRIMARY KEY").Error)
	testwait.Eventually(t, "the key is missed", func() bool {
		return strings.Contains(fmt.Sprint(tr.Once(t.Context(), "a", nothing)), "lacks primary key")
	})
	must(t, db.Exec("TRUNCATE cap_processed").Error)
	must(t, db.Exec("ALTER TABLE cap_processed ADD PRIMARY KEY (key_hash)").Error)
	must(t, tr.Once(t.Context(), "a", nothing))
}
