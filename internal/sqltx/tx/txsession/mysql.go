package txsession

import (
	"context"
	"database/sql"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/storage"
)

// MySQL returns the Rules of the prober's server. They are those of MySQL until it is known to be MariaDB.
func MySQL(prober *mysqltx.Prober) Rules {
	if prober.IsMariaDB() {
		return mariaDB{mysql{prober}}
	}
	return mysql{prober}
}

type mysql struct{ prober *mysqltx.Prober }

// Effect must notice a rollback by the server, after which each statement would commit by itself.
func (r mysql) Effect(ctx context.Context, conn storage.Execer, err error) Effect {
	if mysqltx.IsConflict(err) {
		return Conflict
	}
	return effectOfCheck(r.prober.Probe(ctx, conn))
}

// Isolation cannot ask the server, whose variable shows the level of the session and not that of the transaction.
func (mysql) Isolation(context.Context, storage.Execer) (sql.IsolationLevel, error) {
	return sql.LevelReadCommitted, nil
}

func (mysql) Syntax() sqlkind.Syntax { return sqlkind.MySQL }

func (r mysql) ReportsOpen(ctx context.Context, conn storage.Execer) bool {
	return r.prober.ReportsOpen(ctx, conn)
}

// mariaDB is a Watcher.
type mariaDB struct{ mysql }

func (r mariaDB) IsOpen(ctx context.Context, conn storage.Execer) (bool, error) {
	return r.prober.IsOpen(ctx, conn)
}
