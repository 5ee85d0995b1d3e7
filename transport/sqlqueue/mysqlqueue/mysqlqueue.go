// Package mysqlqueue connects sqlqueue to MariaDB 10.6+ and MySQL 8.0+ through
// github.com/go-sql-driver/mysql.
package mysqlqueue

import (
	"database/sql/driver"
	"errors"
	"strconv"

	"github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/internal/sqltx/driver/mysqlpool"
	"github.com/capbus/gocap/transport/sqlqueue"
)

// Driver returns the driver for sqlqueue.Config. A DSN is a mysql:// URL or has the form
// "user:password@tcp(host:3306)/shop" and gets these defaults:
//
//   - interpolateParams=true: one round trip per statement instead of three, except
//     with the character sets big5, cp932, gb18030, gbk and sjis;
//   - timeout=5s, for connecting;
//   - maxAllowedPacket=0: use the server's limit;
//   - wait_timeout=900: the server ends the sessions of a vanished client. During a
//     transaction, the queue lowers that to Config.RequestTimeout.
//
// Set them on your own pool (Config.DB) too. Also set readTimeout, which bounds COMMIT,
// and rejectReadOnly=true, which drops connections to a demoted primary.
//
// Autocommit must be on, and the isolation level must not be READ UNCOMMITTED.
func Driver() sqlqueue.Driver { return mysqlDriver{} }

type mysqlDriver struct{}

func (mysqlDriver) Kind() sqlqueue.Kind { return sqlqueue.MySQL }

func (mysqlDriver) Connector(dsn string) (driver.Connector, error) {
	dsn, c, err := mysqlpool.Parse(dsn)
	if err != nil {
		return nil, err
	}
	return mysqlpool.Connector(dsn, c, nil, mysqlpool.InterpolatedReads)
}

func (mysqlDriver) Address(dsn string) string {
	_, c, err := mysqlpool.Parse(dsn)
	if err != nil {
		return "a database"
	}
	return c.Addr + " " + c.DBName
}

func (mysqlDriver) Args(args []any) []any { return args }

// Code is the number of the error.
func (mysqlDriver) Code(err error) string {
	if number, _, ok := dberror.MySQL(err); ok {
		return strconv.FormatUint(number, 10)
	}
	return ""
}

// Connecting is false: what a server says to a new connection is never what it says
// to data.
func (mysqlDriver) Connecting(error) bool { return false }

func (mysqlDriver) Lost(err error) bool {
	return errors.Is(err, driver.ErrBadConn) || errors.Is(err, mysql.ErrInvalidConn)
}
