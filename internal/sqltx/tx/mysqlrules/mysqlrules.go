// Package mysqlrules has the txsession.Rules of MySQL and MariaDB.
package mysqlrules

import (
	"context"
	"database/sql"
	"errors"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
	"github.com/capbus/gocap/storage"
)

var (
	_ txsession.CallRules = mysql{}
	_ txsession.Watcher   = mariaDB{}
)

// Of returns the Rules of the prober's server. They are those of MySQL until it is known to be MariaDB.
func Of(prober *mysqltx.Prober) txsession.Rules {
	if prober.IsMariaDB() {
		return mariaDB{mysql{prober}}
	}
	return mysql{prober}
}

type mysql struct{ prober *mysqltx.Prober }

// Effect must notice a rollback by the server, after which each statement would commit by itself.
func (r mysql) Effect(ctx context.Context, conn storage.Execer, err error) txsession.Effect {
	if mysqltx.IsConflict(err) {
		return txsession.Conflict
	}
	if state := r.prober.Probe(ctx, conn); errors.Is(state, mysqltx.ErrEndedByServer) || errors.Is(state, sql.ErrTxDone) {
		return txsession.Ended
	}
	return txsession.Unharmed
}

// Isolation cannot ask the server, whose variable shows the level of the session and not that of the transaction.
func (mysql) Isolation(context.Context, storage.Execer) (sql.IsolationLevel, error) {
	return sql.LevelReadCommitted, nil
}

func (mysql) Syntax() sqlkind.Syntax           { return sqlkind.MySQL }
func (mysql) IsConflict(err error) bool        { return mysqltx.IsConflict(err) }
func (mysql) RefusesSavepoints(err error) bool { return mysqltx.RefusesSavepoints(err) }
func (mysql) LacksSavepoint(err error) bool    { return mysqltx.LacksSavepoint(err) }

func (r mysql) ReportsOpen(ctx context.Context, conn storage.Execer) bool {
	return r.prober.ReportsOpen(ctx, conn)
}

type mariaDB struct{ mysql }

func (r mariaDB) IsOpen(ctx context.Context, conn storage.Execer) (bool, error) {
	return r.prober.IsOpen(ctx, conn)
}
