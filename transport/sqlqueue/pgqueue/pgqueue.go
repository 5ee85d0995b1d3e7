// Package pgqueue connects sqlqueue to PostgreSQL 13+ through pgx. The encoding must be
// UTF8. PgBouncer in transaction mode is supported.
package pgqueue

import (
	"cmp"
	"database/sql/driver"
	"errors"
	"net"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/internal/sqltx/driver/pgpool"
	"github.com/capbus/gocap/transport/sqlqueue"
)

// Driver returns the driver for sqlqueue.Config. A DSN is a libpq URL or key=value
// string. Config.DB must be opened with pgx's stdlib.
func Driver() sqlqueue.Driver { return pgxDriver{} }

type pgxDriver struct{}

func (pgxDriver) Kind() sqlqueue.Kind { return sqlqueue.PostgreSQL }

func (pgxDriver) Connector(dsn string) (driver.Connector, error) {
	conn, err := pgpool.Parse(dsn)
	if err != nil {
		return nil, err
	}
	return conn.Connector(nil), nil
}

func (pgxDriver) Address(dsn string) string {
	conn, err := pgpool.Parse(dsn)
	if err != nil {
		return "a database"
	}
	return net.JoinHostPort(conn.Host, strconv.Itoa(int(conn.Port))) + " " + cmp.Or(conn.Database, conn.User)
}

// Args avoids prepared statements: they need a session, and their plans go stale as the
// tables grow and shrink. Cached descriptions still allow binary transfer.
func (pgxDriver) Args(args []any) []any {
	return append([]any{pgx.QueryExecModeCacheDescribe}, args...)
}

// Code is the SQLSTATE.
func (pgxDriver) Code(err error) string { return dberror.Postgres(err) }

func (pgxDriver) Connecting(err error) bool {
	var connect *pgconn.ConnectError
	return errors.As(err, &connect)
}

func (pgxDriver) Lost(err error) bool { return pgconn.SafeToRetry(err) }
