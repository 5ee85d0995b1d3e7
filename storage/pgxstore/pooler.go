package pgxstore

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// DetectPooler implements nativetx.Driver. A pooler gives its client a process id of its own.
func (d *driver) DetectPooler(ctx context.Context) error {
	return d.pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		var pid int64
		err := conn.QueryRow(ctx, "SELECT pg_backend_pid()", pgx.QueryExecModeExec).Scan(&pid)
		if err == nil {
			direct := pid == int64(conn.Conn().PgConn().PID())
			d.direct.Store(direct)
			d.pooled.Store(!direct)
		}
		return err
	})
}

// Risks implements nativetx.Driver. A client can tell neither the pooler's mode nor what a hook does.
func (d *driver) Risks() []string {
	if !d.pooled.Load() || d.cfg.PrepareConn == nil && d.cfg.BeforeAcquire == nil { //nolint:staticcheck // the pool still honours it
		return nil
	}
	return []string{"behind a pooler in transaction mode, a tenant or role that the pool's PrepareConn or BeforeAcquire sets " +
		"reaches other tenants' transactions; set it in middleware, with SET LOCAL"}
}
