package cli

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	gormsqlite "github.com/libtnb/sqlite"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/internal/address"
	"github.com/capbus/gocap/internal/bridge/builtin"
	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/internal/sqltx/database/durable"
	"github.com/capbus/gocap/internal/sqltx/driver/mysqlpool"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
)

// sqlStore is a backend on a SQL database.
type sqlStore struct {
	*gormstore.Store

	schema string // as in --schema
	prefix string // of the tables
}

// acceptsAnyServer is the AllowLoss of a store on MySQL. The command line sends nothing, and must work beside a
// service that has that option.
const acceptsAnyServer = true

func (l location) openSQL() (*gormstore.Store, error) {
	silent := &gorm.Config{Logger: logger.Discard}
	switch address.Detect(l.address) {
	case address.KindPostgres:
		return postgres.Open(l.address, postgres.Config{Schema: l.schema, TablePrefix: l.prefix, GORM: silent})
	case address.KindMySQL:
		if l.lazy {
			return l.openMySQLLazily()
		}
		return mysql.Open(l.address, mysql.Config{Schema: l.schema, TablePrefix: l.prefix, AllowLoss: acceptsAnyServer, GORM: silent})
	case address.KindSQLite:
		return l.openSQLite(silent)
	}
	return nil, exitf(ExitUsage, "the database must be a postgres://, mysql:// or mongodb:// URL, or the path of a SQLite file")
}

// openMySQLLazily avoids mysql.Open, which connects.
func (l location) openMySQLLazily() (*gormstore.Store, error) {
	if err := (mysql.Config{Schema: l.schema, TablePrefix: l.prefix}).Validate(); err != nil {
		return nil, err
	}
	dsn, settings, err := mysqlpool.Parse(l.address)
	if err != nil {
		return nil, fmt.Errorf("the MySQL address %w", err)
	}
	connector, err := mysqlpool.Connector(dsn, settings, nil, mysqlpool.InterpolatedReads)
	if err != nil {
		return nil, err
	}
	pool := sql.OpenDB(connector)
	pool.SetMaxOpenConns(mysql.DefaultMaxConns)
	pool.SetMaxIdleConns(mysql.DefaultMaxConns)
	pool.SetConnMaxIdleTime(3 * time.Minute)
	dialector := gormmysql.New(gormmysql.Config{Conn: pool, DSNConfig: &mysqldriver.Config{DBName: settings.DBName}, SkipInitializeWithVersion: true})
	db, err := gorm.Open(dialector, &gorm.Config{Logger: logger.Discard, DisableAutomaticPing: true})
	if err != nil {
		return nil, errors.Join(err, pool.Close())
	}
	return gormstore.New(db, gormstore.Config{Schema: l.schema, TablePrefix: l.prefix, AllowLoss: acceptsAnyServer, Closer: pool}), nil
}

// openSQLite avoids sqlite.Open for an existing file, because that would change its
// journal mode, even if it is the wrong file.
func (l location) openSQLite(cfg *gorm.Config) (*gormstore.Store, error) {
	if l.schema != "" {
		return nil, exitf(ExitUsage, "SQLite has no schemas; leave out --schema and GOCAP_SCHEMA")
	}
	file, err := address.SQLite(l.address)
	if err != nil {
		return nil, exitf(ExitUsage, "SQLite address: %v", err)
	}
	path, err := filepath.Abs(file.Path)
	if err != nil {
		return nil, err
	}
	busyTimeout := "30000"
	if l.lazy {
		busyTimeout = "250" // the wait cannot be interrupted; the storage repeats it
	} else if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		if l.create {
			return sqlite.Open(l.address, sqlite.Config{TablePrefix: l.prefix, GORM: cfg})
		}
		return nil, fmt.Errorf("the SQLite file %s does not exist", path)
	}
	settings := url.Values{"mode": {"rw"}, "_txlock": {"immediate"}, "_busy_timeout": {cmp.Or(file.Settings["busy_timeout"], busyTimeout)}}
	uri := url.URL{Scheme: "file", Path: "/" + strings.TrimPrefix(filepath.ToSlash(path), "/"), RawQuery: settings.Encode()}
	pool, err := sql.Open(gormsqlite.DriverName, uri.String())
	if err != nil {
		return nil, err
	}
	first := pool
	if l.lazy { // GORM asks for SQLite's version, which needs no file
		if first, err = sql.Open(gormsqlite.DriverName, ":memory:"); err != nil {
			return nil, errors.Join(err, pool.Close())
		}
		defer first.Close() //nolint:errcheck // it holds nothing
	}
	db, err := gorm.Open(gormsqlite.New(gormsqlite.Config{Conn: first}), cfg)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", path, err), pool.Close())
	}
	db.ConnPool = pool
	db.Statement.ConnPool = pool
	return gormstore.New(db, gormstore.Config{TablePrefix: l.prefix, Closer: pool}), nil
}

func (s sqlStore) name() string { return s.DB().Name() }

func (s sqlStore) ping(ctx context.Context) error {
	return s.DB().WithContext(ctx).Exec("SELECT 1").Error
}

func (sqlStore) exists(context.Context) error { return nil } // reading a missing table fails

func (s sqlStore) sql() (sqlStore, error) { return s, nil }

func (s sqlStore) migrations(ctx context.Context) (list []migration, err error) {
	all, err := s.Migrations()
	if err != nil {
		return nil, err
	}
	pending, err := s.PendingMigrations(ctx)
	for _, m := range all {
		list = append(list, listedMigration(m.Number, m.Name, slices.Contains(pending, m)))
	}
	return list, err
}

func (s sqlStore) checkPrivileges(ctx context.Context) (findings []finding, err error) {
	grants, err := builtin.Of(s.Store).MissingGrants(ctx)
	if err != nil || len(grants) == 0 {
		return nil, err
	}
	query := "SELECT quote_ident(current_user)"
	if s.DB().Name() == "mysql" {
		query = "SELECT CONCAT(QUOTE(REGEXP_REPLACE(CURRENT_USER(), '@[^@]*$', '')), '@', QUOTE(SUBSTRING_INDEX(CURRENT_USER(), '@', -1)))"
	}
	var account string
	if err := s.DB().ConnPool.QueryRowContext(ctx, query).Scan(&account); err != nil {
		return nil, err
	}
	for _, g := range grants {
		list := strings.Join(g.Privileges, ", ")
		findings = append(findings, problem(fmt.Sprintf("%s is denied on %s", list, g.Table), fmt.Sprintf("GRANT %s ON %s TO %s;", list, g.Table, account)))
	}
	return findings, nil
}

// Check leaves a refusal to checkDurability. A store on PostgreSQL has no acceptsAnyServer, which would also
// let a crash undo an operator's changes.
func (s sqlStore) Check(ctx context.Context) error {
	if err := s.Store.Check(ctx); s.name() != "postgres" || !errors.Is(err, durable.ErrRefused) {
		return err
	}
	lenient := gormstore.New(s.DB(), gormstore.Config{Schema: s.schema, TablePrefix: s.prefix, AllowLoss: acceptsAnyServer})
	defer lenient.Close() //nolint:errcheck // it does not own the pool
	return lenient.Check(ctx)
}

// checkDurability reports what Start refuses without AllowLoss. It is only a warning beside running instances,
// because those may have that option. The check of the schema reports all other errors.
func (s sqlStore) checkDurability(ctx context.Context, running bool) []finding {
	if s.name() == "sqlite" { // its settings are those of each connection
		return nil
	}
	strict := gormstore.New(s.DB(), gormstore.Config{Schema: s.schema, TablePrefix: s.prefix})
	defer strict.Close() //nolint:errcheck // it does not own the pool
	err := strict.Check(ctx)
	if !errors.Is(err, durable.ErrRefused) {
		return nil
	}
	report := problem
	if running {
		report = warning
	}
	return []finding{report("a bus without AllowLoss does not start: "+errors.Unwrap(err).Error(), "")}
}

// mayBeMissingTable recognizes the error that MySQL gives a user with grants on single tables, both
// for a missing table and for one without a grant.
func mayBeMissingTable(err error) bool {
	const tableAccessDenied = 1142
	number, _, _ := dberror.MySQL(err)
	return number == tableAccessDenied
}

// writeLockWait is a service's default wait, but at most half the remaining time:
// SQLite's wait cannot be interrupted, and the other checks need time too.
func writeLockWait(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(sqlite.DefaultBusyTimeout, time.Until(deadline)/2).Truncate(time.Millisecond)
	}
	return sqlite.DefaultBusyTimeout
}

// checkWriteLock waits for SQLite's write lock. Store.Check does not, and a blocked
// instance cannot report its problem.
func (s sqlStore) checkWriteLock(ctx context.Context, wait time.Duration) ([]finding, error) {
	const sqliteBusy = 5
	probe := fmt.Sprintf("PRAGMA busy_timeout = %d; BEGIN IMMEDIATE; ROLLBACK", wait.Milliseconds())
	_, err := s.DB().ConnPool.ExecContext(ctx, probe)
	if code, _ := dberror.SQLite(err); code != sqliteBusy {
		return nil, err
	}
	return []finding{warning(fmt.Sprintf("other connections have kept the write lock for %v; nothing is published or handled while one holds it", wait),
		"End the open transaction, for example in a sqlite3 shell, a frozen process or a slow handler.")}, nil
}
