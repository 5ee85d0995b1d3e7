package pgsql

import (
	"github.com/capbus/gocap/internal/pgstandby"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

var _ dialect.Replicator = (*postgres)(nil)

func (d *postgres) FlagStandby(q dialect.Query) dialect.Query {
	q.Text = `SELECT found.*, ` + pgstandby.Configured + ` FROM (` + q.Text + `) AS found`
	return q
}

// afterBarrier returns an expression with the given value. Where there is a synchronous standby, evaluating it
// locks the heartbeat of the member, which is a barrier as described in package pgstandby. The statement
// thus ends only when the standby has all that it has read, without a second round trip that could reach another
// server. The lock does not delay heartbeats, and a statement takes it at most once.
func (d *postgres) afterBarrier(a *pgArgs, member int64, value string) string {
	return `CASE WHEN NOT (SELECT ` + pgstandby.Configured + `) OR (SELECT true FROM ` + d.Tables().Instances +
		` WHERE number = ` + a.add(member, "bigint") + ` FOR KEY SHARE) IS NOT FALSE THEN ` + value + ` END`
}

// sendable is afterBarrier for rows of the outbox. Those of the inbox need no barrier: while the standby lacks
// them, the broker has no acknowledgement.
func (d *postgres) sendable(a *pgArgs, b storage.Box, member int64, value string) string {
	if b == storage.Inbox {
		return value
	}
	return d.afterBarrier(a, member, value)
}
