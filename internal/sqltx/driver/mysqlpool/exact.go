package mysqlpool

import (
	"context"
	"database/sql/driver"
	"errors"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
)

// Reads says how the queries with arguments are sent, unless the DSN sets interpolateParams.
type Reads bool

// The choices. See mysqltx.Protocol for the difference.
const (
	// InterpolatedReads is for a pool that only gocap uses.
	InterpolatedReads Reads = false
	// PreparedReads gives the application the values that it would get with the driver's defaults.
	PreparedReads Reads = true
)

func (c *conn) prepares(ctx context.Context, query string, args []driver.NamedValue) bool {
	return c.reads == PreparedReads && len(args) > 0 && mysqltx.ProtocolOf(ctx) != mysqltx.AsText && sqlkind.ReturnsData(query)
}

// queryPrepared prepares a query for one call. It returns driver.ErrSkip if the query must be interpolated.
func (c *conn) queryPrepared(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	prepared, err := c.driverConn.PrepareContext(ctx, query)
	if mysqltx.RefusesToPrepare(err) {
		return nil, driver.ErrSkip
	} else if err != nil {
		return nil, err
	}
	s, ok := prepared.(driverStmt)
	if !ok || s.NumInput() != len(args) {
		_ = prepared.Close() // the next statement reports a broken connection
		return nil, driver.ErrSkip
	}
	result, err := s.QueryContext(ctx, args)
	if err != nil {
		_ = s.Close() // likewise
		return nil, err
	}
	if r, ok := result.(driverRows); ok {
		return preparedRows{r, s}, nil
	}
	return nil, errors.Join(errors.New("mysqlpool: unsupported driver rows"), result.Close(), s.Close())
}

// preparedRows close their statement.
type preparedRows struct {
	driverRows

	stmt driver.Stmt
}

// Close implements driver.Rows.
func (r preparedRows) Close() error {
	err := r.driverRows.Close()
	_ = r.stmt.Close() // the next statement reports a broken connection
	return err
}
