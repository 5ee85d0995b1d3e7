package mysqlpool

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
)

// Setting the level of one transaction takes a round trip. So a handler sets READ COMMITTED for the whole session, where
// it stays for the next handler. The session gets its own level back before any statement that could notice the difference.

const setSessionLevel = "SET SESSION TRANSACTION ISOLATION LEVEL "

// isolation is what a connection knows of its session's level.
type isolation struct {
	own     string // as SET spells it; empty if it is unknown, or if the application may have changed it
	changed bool   // the session has READ COMMITTED for handlers
}

// learnIsolation leaves the level unknown if the server refuses to show it.
func (c *conn) learnIsolation(ctx context.Context) error {
	variable, err := firstRow(ctx, c.driverConn, "SHOW SESSION VARIABLES WHERE Variable_name IN ('tx_isolation', 'transaction_isolation')")
	if _, refused := errors.AsType[*mysql.MySQLError](err); refused {
		return nil
	}
	if len(variable) == 2 && (variable[1] == "REPEATABLE-READ" || variable[1] == "READ-COMMITTED") {
		c.isolation.own = strings.ReplaceAll(variable[1], "-", " ")
	}
	return err
}

// useIsolation prepares the session for a transaction, and returns the options with which the driver begins that.
func (c *conn) useIsolation(ctx context.Context, opts driver.TxOptions) (driver.TxOptions, error) {
	level := sql.IsolationLevel(opts.Isolation)
	if level == sql.LevelDefault {
		return opts, c.restoreIsolation(ctx)
	}
	if level != sql.LevelReadCommitted {
		return opts, nil
	}
	if !c.isolation.changed && c.isolation.own != "" && commitguard.IsForHandler(ctx) {
		if _, err := c.send(ctx, setSessionLevel+"READ COMMITTED", nil); err != nil {
			return opts, err
		}
		c.isolation.changed = true
	}
	if c.isolation.changed {
		opts.Isolation = driver.IsolationLevel(sql.LevelDefault)
	}
	return opts, nil
}

// prepareIsolation precedes each statement.
func (c *conn) prepareIsolation(ctx context.Context, query string) error {
	if c.isolation.own == "" {
		return nil
	}
	var err error
	if c.isolation.changed && sqlkind.MayUseSessionIsolation(query, c.inTx) {
		err = c.restoreIsolation(ctx)
	}
	if err == nil && sqlkind.SetsIsolation(query) {
		c.isolation.own = ""
	}
	return err
}

func (c *conn) restoreIsolation(ctx context.Context) (err error) {
	if c.isolation.changed && c.isolation.own != "READ COMMITTED" {
		_, err = c.send(ctx, setSessionLevel+c.isolation.own, nil)
	}
	c.isolation.changed = c.isolation.changed && err != nil
	return err
}
