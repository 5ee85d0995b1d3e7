package pgsql

import (
	"context"

	"github.com/capbus/gocap/internal/sqltx/database/pgstandby"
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
	return `CASE WHEN NOT (SELECT ` + pgstandby.Configured + `) OR (SELECT ` + d.Durable() + ` FROM ` + d.Tables().Instances +
		` WHERE number = ` + a.add(member, "bigint") + ` FOR KEY SHARE) IS NOT FALSE THEN ` + value + ` END`
}

// changedOrBarrier returns a statement that makes a change and selects the changed ids. If no row has changed, it waits for
// the standby all the same, because this may be the repeat of a write whose commit the standby lacks.
func (d *postgres) changedOrBarrier(a *pgArgs, member int64, change string) string {
	return `WITH changed AS (` + change + `) SELECT coalesce(string_agg(uuid_send(id), ''::bytea), ` +
		d.afterBarrier(a, member, `''::bytea`) + `) FROM changed`
}

// storeOutcomes runs a change that returns ids, and adds them to s.Done. The next message of a key starts even if its
// predecessor turns out to be finished already, so the inbox then needs a barrier. A handler's transaction fails instead.
func (d *postgres) storeOutcomes(ctx context.Context, tx dialect.Conn, s dialect.Completion, change string, a pgArgs) error {
	text := pgChanged(change)
	if s.Box == storage.Inbox && !s.InTx {
		text = d.changedOrBarrier(&a, s.Owner, change)
	}
	return d.outcomeQuery(s, text, a).PackedIDs(ctx, tx, s.Done)
}
