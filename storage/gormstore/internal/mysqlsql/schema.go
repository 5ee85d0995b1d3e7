package mysqlsql

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"embed"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

//go:embed migrations
var migrations embed.FS

func (d *mysql) MigrationFiles() embed.FS { return migrations }

func (d *mysql) CheckQueries() []dialect.Query {
	return []dialect.Query{
		dialect.SQL("SELECT " + d.columns(storage.Outbox) + ", updated_at, size, free_owner, open_key, held FROM " +
			d.Tables().Published + " WHERE seq < 0"),
		dialect.SQL("SELECT " + d.columns(storage.Inbox) + ", updated_at, size, free_owner, open_key, held FROM " +
			d.Tables().Received + " WHERE seq < 0"),
		dialect.SQL("SELECT " + dialect.InstanceColumns + " FROM " + d.Tables().Instances + " WHERE number < 0"),
		dialect.SQL("SELECT " + dialect.LockColumns + " FROM " + d.Tables().Locks + " WHERE name = ''"),
	}
}

// WithMigrationLock uses GET_LOCK, because DDL commits implicitly. An interrupted
// migration restarts from its first statement.
func (d *mysql) WithMigrationLock(ctx context.Context, db dialect.Pool, f func(ctx context.Context, db dialect.Conn) error) error {
	return d.withNamedLock(ctx, db, "", takeNamedLock, func(c dialect.Conn) error {
		return dialect.RetryMigration(ctx, d, func() error { return f(ctx, c) })
	})
}

// withNamedLock runs f in a session that holds a lock, and that waits only briefly for tables.
func (d *mysql) withNamedLock(
	ctx context.Context, db dialect.Pool, suffix string, take func(context.Context, dialect.RowQuerier, string) error, f func(dialect.Conn) error,
) (err error) {
	c, release, err := db.Session(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, release()) }()
	name, err := d.lockName(ctx, c)
	if err != nil {
		return err
	}
	name += suffix
	if err := take(ctx, c, name); err != nil {
		return err
	}
	defer func() {
		// A lock that stays would keep all others out for as long as the pool
		// keeps the connection.
		free, cancel := context.WithTimeout(context.WithoutCancel(ctx), namedLockWait)
		defer cancel()
		if _, e := c.ExecContext(free, "DO RELEASE_LOCK(?)", name); e != nil {
			err = errors.Join(err, fmt.Errorf("release the lock: %w", e))
		}
	}()
	limit, err := shortLockWait(ctx, c)
	if err != nil {
		return err
	}
	defer func() {
		restored, cancel := context.WithTimeout(context.WithoutCancel(ctx), namedLockWait)
		defer cancel()
		if _, e := c.ExecContext(restored, "SET SESSION lock_wait_timeout = ?", limit); e != nil {
			err = errors.Join(err, fmt.Errorf("restore lock_wait_timeout: %w", e))
		}
	}()
	return f(&idempotentConn{c})
}

// shortLockWait bounds how long a statement waits for a table, by default a day or
// a year, and returns what it was.
func shortLockWait(ctx context.Context, c gorm.ConnPool) (was int64, err error) {
	if err := c.QueryRowContext(ctx, "SELECT @@SESSION.lock_wait_timeout").Scan(&was); err != nil {
		return 0, err
	}
	_, err = c.ExecContext(ctx, "SET SESSION lock_wait_timeout = ?", int64(dialect.MigrationLockWait/time.Second))
	return was, err
}

// idempotentConn ignores errors for DDL that was already applied. MySQL has no IF NOT
// EXISTS for columns.
type idempotentConn struct{ dialect.Conn }

func (r *idempotentConn) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	res, err := r.Conn.ExecContext(ctx, query, args...)
	switch number, _, _ := dberror.MySQL(err); number {
	case mysqlColumnThere, mysqlKeyThere, mysqlNotThere:
		return res, nil
	}
	return res, err
}

// lockName is one of at most 64 characters for these tables; names of locks are
// the same in all databases of a server.
func (d *mysql) lockName(ctx context.Context, q dialect.RowQuerier) (string, error) {
	schema := d.database()
	if schema == "" {
		var current sql.NullString
		if err := q.QueryRowContext(ctx, "SELECT DATABASE()").Scan(&current); err != nil {
			return "", err
		}
		if schema = current.String; schema == "" {
			return "", errors.New("no database is chosen: name one in the DSN, or set Config.Schema")
		}
	}
	sum := sha256.Sum256([]byte(strings.ToLower(schema + "." + d.prefix)))
	return "gocap_migrate_" + hex.EncodeToString(sum[:16]), nil
}

// namedLockWait is how long the server waits for a lock at a time.
const namedLockWait = 5 * time.Second

// takeNamedLock waits for as long as the context lets it.
func takeNamedLock(ctx context.Context, q dialect.RowQuerier, name string) error {
	for {
		var got sql.NullInt64
		err := q.QueryRowContext(mysqltx.WithProtocol(ctx, mysqltx.AsText), "SELECT GET_LOCK(?, ?)", name, int(namedLockWait/time.Second)).Scan(&got)
		switch {
		case err != nil:
			return fmt.Errorf("wait for the instance that applies the migrations: %w", err)
		case !got.Valid:
			return errors.New("GET_LOCK: the server could not take the lock")
		case got.Int64 == 1:
			return nil
		}
	}
}

func (d *mysql) makeMigrated() string {
	return "CREATE TABLE IF NOT EXISTS " + d.Tables().Migrations + " (number INT NOT NULL, name VARBINARY(255) NOT NULL," +
		" oldest INT NOT NULL, applied_at BIGINT NOT NULL, PRIMARY KEY (number)) ENGINE=InnoDB" +
		" DEFAULT CHARACTER SET=utf8mb4 COLLATE=utf8mb4_bin ROW_FORMAT=DYNAMIC"
}

// HasMigrationTable: the names of tables are compared without case by the server's
// catalogue, but not by the server itself, unless lower_case_table_names says so.
func (d *mysql) HasMigrationTable() dialect.Query {
	name := d.prefix + "migrations"
	schema, args := "DATABASE()", []any{name, []byte(name)}
	if d.database() != "" {
		schema = "?"
		args = []any{d.database(), name, []byte(name)}
	}
	return dialect.Query{Text: "SELECT count(*) FROM information_schema.tables WHERE table_schema = " + schema +
		" AND table_name = ? AND (@@lower_case_table_names > 0 OR CAST(table_name AS BINARY) = ?)", Args: args}
}

func (d *mysql) Applied() dialect.Query {
	return dialect.SQL("SELECT number, name, oldest FROM " + d.Tables().Migrations)
}

func (d *mysql) RecordMigration(number int, name string, oldest int) string {
	return d.makeMigrated() + ";\n" + fmt.Sprintf("INSERT INTO %s (number, name, oldest, applied_at) VALUES (%d, '%s', %d, %s)"+
		" ON DUPLICATE KEY UPDATE oldest = oldest;\n", d.Tables().Migrations, number, name, oldest, mysqlNow)
}

func (d *mysql) ForgetMigration(number int) string {
	return fmt.Sprintf("DELETE FROM %s WHERE number = %d;\n", d.Tables().Migrations, number)
}

func (d *mysql) Expand(text string) string { return d.Tables().Expand(text) }

func (d *mysql) CatalogColumns(tables []string) dialect.Query {
	return d.catalog(tables, "column_name, IF(data_type IN ('binary', 'varbinary'), CONCAT(data_type, '(', character_maximum_length, ')'), data_type),"+
		" is_nullable = 'NO' AND column_default IS NULL AND extra = '',"+
		" is_nullable = 'YES', IFNULL(column_default, 'NULL') <> 'NULL' FROM information_schema.columns", "")
}

func (d *mysql) CatalogIndexes(tables []string) dialect.Query {
	return d.catalog(tables, "index_name, MAX(non_unique) = 0 AND COUNT(sub_part) = 0, GROUP_CONCAT(IFNULL(column_name, ''))"+
		" FROM information_schema.statistics", " GROUP BY index_name")
}

func (d *mysql) TableSizes(tables []string) dialect.Query {
	return d.catalog(tables, "CAST(IFNULL(data_length + index_length, 0) AS SIGNED) FROM information_schema.tables", "")
}

var _ dialect.EngineLister = (*mysql)(nil)

func (d *mysql) CatalogEngines(tables []string) dialect.Query {
	return d.catalog(tables, "engine FROM information_schema.tables",
		" AND engine NOT IN (SELECT engine FROM information_schema.engines WHERE transactions = 'YES')")
}

// catalog asks for each table separately. Given anything but one name, MariaDB
// searches all tables of the database and ignores case.
func (d *mysql) catalog(tables []string, selection, rest string) dialect.Query {
	var u union
	for _, t := range tables {
		in, args := "DATABASE()", []any{t, d.prefix + t}
		if d.database() != "" {
			in = "?"
			args = append(args, d.database())
		}
		u.add("SELECT ?, "+selection+" WHERE table_name = ? AND table_schema = "+in+rest, args...)
	}
	return u.query()
}

// CheckWritable inserts no rows into the outbox, because read_only does not apply to every user.
func (d *mysql) CheckWritable(ctx context.Context, db dialect.Pool) error {
	_, err := db.ExecContext(ctx, "INSERT IGNORE INTO "+d.Tables().Published+" (status) SELECT 0 FROM DUAL WHERE false")
	return err
}

// ReadOnly implements dialect.ReadOnlyReporter. Aurora's replicas set only the second variable.
func (d *mysql) ReadOnly() dialect.Query {
	return dialect.SQL("SELECT CONCAT(@@read_only) NOT IN ('0', 'OFF') OR @@innodb_read_only")
}
