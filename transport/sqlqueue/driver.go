package sqlqueue

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"reflect"
)

// Kind is an SQL dialect.
type Kind int

const (
	// PostgreSQL is 13 or later.
	PostgreSQL Kind = iota + 1
	// MySQL is MySQL 8.0 or later, or MariaDB 10.6 or later.
	MySQL
)

// Driver adapts a database/sql driver, so that a program links only the one it uses. See
// pgqueue and mysqlqueue. It must be safe for concurrent use.
type Driver interface {
	// Kind returns the dialect.
	Kind() Kind
	// Connector parses a DSN. Its error must not quote the DSN, which may hold a password.
	Connector(dsn string) (driver.Connector, error)
	// Address returns the host, port and database of a DSN, without credentials.
	Address(dsn string) string
	// Args adapts a statement's arguments so that no prepared statement outlives it.
	Args(args []any) []any
	// Code returns the SQLSTATE or MySQL number of a server error, or "".
	Code(err error) string
	// Connecting reports whether the error occurred while connecting.
	Connecting(err error) bool
	// Lost reports whether the connection broke, so an idempotent statement may be retried.
	Lost(err error) bool
}

var errNoDriver = errors.New("sqlqueue: Driver is missing: pgqueue.Driver() or mysqlqueue.Driver()")

// noDriver stands for one that was not given.
type noDriver struct{}

func (noDriver) Kind() Kind                                 { return PostgreSQL }
func (noDriver) Connector(string) (driver.Connector, error) { return nil, errNoDriver }
func (noDriver) Address(string) string                      { return "a database without a Driver" }
func (noDriver) Args(args []any) []any                      { return args }
func (noDriver) Code(error) string                          { return "" }
func (noDriver) Connecting(error) bool                      { return true }
func (noDriver) Lost(error) bool                            { return false }

// checkDB finds out that DB was opened with another driver than Driver knows. One
// that wraps others, as for traces, may be right.
func (c Config) checkDB() error {
	own, err := c.Driver.Connector("")
	if c.DB == nil || err != nil {
		return nil //nolint:nilerr // without an example nothing can be said
	}
	given, want := packageOf(c.DB.Driver()), packageOf(own.Driver())
	switch given {
	case want:
		return nil
	case "github.com/jackc/pgx/v5/stdlib", "github.com/jackc/pgx/v4/stdlib", "github.com/lib/pq", "github.com/go-sql-driver/mysql",
		"modernc.org/sqlite", "github.com/mattn/go-sqlite3", "github.com/glebarez/go-sqlite", "github.com/microsoft/go-mssqldb":
		return &serverError{fmt.Sprintf("Config.DB was opened with the driver %s, and Config.Driver needs one of %s; "+
			"open another pool, or give a DSN", given, want)}
	}
	return nil
}

func packageOf(d driver.Driver) string {
	t := reflect.TypeOf(d)
	if t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t == nil {
		return ""
	}
	return t.PkgPath()
}

// brokenConnector is that of a DSN which cannot be read.
type brokenConnector struct{}

func (brokenConnector) Connect(context.Context) (driver.Conn, error) { return nil, errDSN }
func (brokenConnector) Driver() driver.Driver                        { return nil }
