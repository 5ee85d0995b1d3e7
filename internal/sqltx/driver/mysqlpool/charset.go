package mysqlpool

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/go-sql-driver/mysql"
)

// In some character sets, a backslash can be the second byte of a character. The server then misreads
// the driver's escaping, so that an interpolated value changes or ends its literal.

// charsetConnector stops interpolating parameters once a session has such a character set. It asks the
// session, because the driver does not know what system variables or the server's settings have chosen.
type charsetConnector struct {
	driver.Connector // never interpolates

	interpolating driver.Connector
	unsafe        atomic.Bool
}

func newCharsetConnector(c *mysql.Config) (driver.Connector, error) {
	plain := c.Clone()
	plain.InterpolateParams = false
	preparing, err := mysql.NewConnector(plain)
	if err != nil || !c.InterpolateParams {
		return preparing, err
	}
	if interpolating, err := mysql.NewConnector(c); err == nil {
		return &charsetConnector{Connector: preparing, interpolating: interpolating}, nil
	}
	return preparing, nil // the DSN names an unsafe character set
}

// Connect implements driver.Connector.
func (c *charsetConnector) Connect(ctx context.Context) (driver.Conn, error) {
	if c.unsafe.Load() {
		return c.Connector.Connect(ctx)
	}
	session, err := c.interpolating.Connect(ctx)
	switch {
	case err == nil:
		safe, err := canInterpolate(ctx, session)
		if safe {
			return session, nil
		}
		if err := errors.Join(err, session.Close()); err != nil {
			return nil, err
		}
	case !strings.Contains(err.Error(), "unsafe charsets"): // chosen by BeforeConnect; the driver does not export the error
		return nil, err
	}
	c.unsafe.Store(true)
	return c.Connector.Connect(ctx)
}

// canInterpolate returns an error if prepared statements would not keep values intact either.
func canInterpolate(ctx context.Context, session driver.Conn) (bool, error) {
	querier, ok := session.(driver.QueryerContext)
	if !ok {
		return false, nil
	}
	charsets, err := firstRow(ctx, querier, "SELECT @@character_set_client, @@character_set_connection")
	if err != nil || len(charsets) != 2 {
		return false, fmt.Errorf("read the session's character set: %w", cmp.Or(err, sql.ErrNoRows))
	}
	switch client, connection := charsets[0], charsets[1]; {
	case !slices.Contains([]string{"big5", "cp932", "gb18030", "gbk", "sjis"}, client):
		return true, nil
	case client != connection:
		return false, fmt.Errorf("the session converts values from %s to %s, which would corrupt messages; "+
			"choose its character set with the DSN's parameter charset", client, connection)
	}
	return false, nil
}
