package mysql_test

import (
	"database/sql"
	"errors"
	"slices"
	"strings"
	"testing"

	driver "github.com/go-sql-driver/mysql"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"
	"gorm.io/gorm/schema"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/mysql"
)

// TestInterruptedMigrationIsRepeated: a statement that makes a table commits,
// so that a crash leaves a part of a step.
func TestInterruptedMigrationIsRepeated(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := open(t, dsn(t, newDatabase(t, "")))
	list := sqltest.Steps(t, s)
	for i, m := range list {
		must(t, s.MigrateDown(t.Context(), i))
		statements := strings.SplitAfter(m.Up, ";\n")
		for n := range len(statements) - 1 {
			for _, q := range statements[:n] {
				must(t, s.DB().Exec(q).Error)
			}
			must(t, s.Migrate(t.Context()))
			must(t, s.Check(t.Context()))
			must(t, s.MigrateDown(t.Context(), i))
		}
	}
	must(t, s.Migrate(t.Context()))
	sqltest.Publish(t, s, sqltest.Outgoing(0))
}

// TestInterruptedDownMigrationIsRepeated: what was dropped is not missed.
func TestInterruptedDownMigrationIsRepeated(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	list := sqltest.Steps(t, s)
	for i, l := range slices.Backward(list) {
		first, _, _ := strings.Cut(l.Down, ";\n")
		must(t, s.DB().Exec(first).Error)
		must(t, s.MigrateDown(t.Context(), i))
	}
	must(t, s.Migrate(t.Context()))
	must(t, s.Check(t.Context()))
}

// A user who may not create tables starts if they exist. Otherwise the error names the missing
// migration.
func TestUserWithoutCreatePrivilege(t *testing.T) {
	t.Parallel()
	database := newDatabase(t, "")
	db := admin(t)
	user := database // at most 32 characters
	for _, q := range []string{
		"CREATE USER '" + user + "'@'%' IDENTIFIED BY 'secret'",
		"GRANT SELECT, INSERT, UPDATE, DELETE ON `" + database + "`.* TO '" + user + "'@'%'",
	} {
		_, err := db.ExecContext(t.Context(), q)
		must(t, err)
	}
	t.Cleanup(func() {
		_, err := db.Exec("DROP USER '" + user + "'@'%'")
		must(t, err)
	})
	c, err := driver.ParseDSN(dsn(t, database))
	must(t, err)
	c.User, c.Passwd = user, "secret"
	limited := open(t, c.FormatDSN())
	if err := limited.Migrate(t.Context()); err == nil || !strings.Contains(err.Error(), "migration 1, messages") {
		t.Errorf("migrate without rights: %v", err)
	}
	if err := limited.Check(t.Context()); !errors.Is(err, gormstore.ErrSchema) || !strings.Contains(err.Error(), "migration 1, messages") {
		t.Errorf("check without tables: %v", err)
	}
	must(t, open(t, dsn(t, database)).Migrate(t.Context()))
	must(t, limited.Migrate(t.Context()))
	must(t, limited.Check(t.Context()))
	sqltest.Exercise(t, limited)
}

// TestTablesAreNamedAsConfigured, whatever gorm's own naming is, and whoever has
// tables whose names differ by case alone.
func TestTablesAreNamedAsConfigured(t *testing.T) {
	t.Parallel()
	database := newDatabase(t, "")
	total := 0
	for _, prefix := range []string{"shop_", "Shop_", "select", "_x1", strings.Repeat("p", 32)} {
		s := open(t, dsn(t, database), func(c *mysql.Config) {
			c.TablePrefix = prefix
			c.GORM = &gorm.Config{
				Logger:         logger.Discard,
				NamingStrategy: schema.NamingStrategy{TablePrefix: "other_", SingularTable: true},
			}
		})
		must(t, s.Migrate(t.Context()))
		sqltest.Publish(t, s, sqltest.Outgoing(0))
		if n := sqltest.Count(t, s, "SELECT count(*) FROM `"+prefix+"published`"); n != 1 {
			t.Errorf("%s: %d rows", prefix, n)
		}
		total += 7
		n := sqltest.Count(t, s, "SELECT count(*) FROM information_schema.tables WHERE table_schema = ?", database)
		if n != total {
			t.Errorf("%s: %d tables in all, want %d", prefix, n, total)
		}
	}
}

func TestMigrateNeedsADatabase(t *testing.T) {
	t.Parallel()
	s := open(t, dsn(t, ""))
	if err := s.Migrate(t.Context()); err == nil || !strings.Contains(err.Error(), "Config.Schema") {
		t.Errorf("migrate without a database: %v", err)
	}
}

// TestWaitingMigrationBlocksNoOtherStatement: a step has to wait for transactions that use
// the tables, such as a long one of the application. Whoever came after it would
// wait in the server's queue behind the step, for as long.
func TestWaitingMigrationBlocksNoOtherStatement(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	// MySQL cannot read information_schema.processlist while a statement with binary values runs.
	const processlist = "/*!80022 performance_schema.*//*M! information_schema.*/processlist"
	sqltest.BlockedMigration(t, s,
		"SELECT COUNT(*) FROM "+processlist+" WHERE db = DATABASE() AND state LIKE '%metadata lock%'")
	conns, limits := []*sql.Conn{}, map[int]bool{}
	db := sqltest.Pool(t, s)
	for range db.Stats().OpenConnections {
		c, err := db.Conn(t.Context())
		must(t, err)
		conns = append(conns, c)
		var limit int
		must(t, c.QueryRowContext(t.Context(), "SELECT @@SESSION.lock_wait_timeout").Scan(&limit))
		limits[limit] = true
	}
	for _, c := range conns {
		must(t, c.Close())
	}
	if len(limits) != 1 || limits[1] {
		t.Errorf("lock_wait_timeout of the connections afterwards: %v", limits)
	}
}

func TestMigrations(t *testing.T) {
	t.Parallel()
	sqltest.Migrations(t, open(t, dsn(t, newDatabase(t, ""), "multiStatements=true")),
		"SELECT count(*) FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name <> 'cap_migrations'")
}

func TestManyStartAtOnceOnAnEmptyDatabase(t *testing.T) {
	t.Parallel()
	address := dsn(t, newDatabase(t, ""))
	sqltest.ConcurrentStarts(t, func(i int) (*gormstore.Store, error) { return mysql.Open(address, mysql.Config{MaxConns: 2 - i%2}) })
}

// The privileges are those of docs/databases.md.
func TestDocumentedPrivilegesMigrate(t *testing.T) {
	t.Parallel()
	name, db := newDatabase(t, ""), admin(t)
	for _, q := range []string{"CREATE USER " + name, "GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, ALTER ON " + name + ".* TO " + name} {
		_, err := db.ExecContext(t.Context(), q)
		must(t, err)
	}
	t.Cleanup(func() {
		_, err := db.Exec("DROP USER " + name)
		must(t, err)
	})
	c, err := driver.ParseDSN(dsn(t, name))
	must(t, err)
	c.User, c.Passwd = name, ""
	s := open(t, c.FormatDSN())
	must(t, s.Migrate(t.Context()))
	must(t, s.MigrateTenants(t.Context()))
	must(t, s.Check(t.Context()))
}
