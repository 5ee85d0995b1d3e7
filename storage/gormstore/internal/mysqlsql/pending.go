package mysqlsql

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// maxPendingQueries limits the repeats of a check that keeps finding new owners.
const maxPendingQueries = 8

// Pending searches the gaps between known owners, and repeats if it finds new ones.
func (d *mysql) Pending(ctx context.Context, db dialect.Querier, at dialect.Scope, k *dialect.KnownOwners, g dialect.PendingQuery) (s dialect.Pending, err error) {
	for range maxPendingQueries {
		all, gone := k.Get()
		s, err = d.pendingBetween(at, all, gone, g).Pending(ctx, db)
		if err != nil || len(g.Orphans) == 0 || k.Learn(s.Beats, s.Between) {
			return s, err
		}
	}
	s.Orphans = true // TakeOver will find out
	return s, nil
}

func (d *mysql) pendingBetween(at dialect.Scope, known, gone []int64, g dialect.PendingQuery) dialect.Query {
	var u union
	table := d.table(at.Box)
	u.add("SELECT ?, number, beat_at, lease, beat_at + lease <= "+mysqlNow+" FROM "+d.Tables().Instances+" AS i WHERE ended_at IS NULL", dialect.PendingHeartbeat)
	for _, l := range g.Own {
		where, args := d.queue(at.Box, at.Version, at.Owner, l.Group, l.Subscriber)
		u.add("SELECT ?, due_at - "+mysqlNow+", 0, 0, 0 FROM "+table+mysqlByDue+" WHERE "+where+" ORDER BY due_at LIMIT 1",
			append([]any{dialect.PendingOwn}, args...)...)
	}
	for _, owner := range append(gone, 0) {
		for _, l := range g.Orphans {
			where, args := d.queue(at.Box, at.Version, owner, l.Group, l.Subscriber)
			u.add("SELECT ?, ?, 0, 0, 0 FROM "+table+mysqlByDue+" WHERE "+where+" AND due_at <= "+mysqlNow+" LIMIT 1",
				append([]any{dialect.PendingOrphan, owner}, args...)...)
		}
	}
	if len(g.Orphans) > 0 {
		for _, r := range between(known) {
			where, args := r.condition()
			u.add("SELECT ?, free_owner, 0, 0, 0 FROM "+table+mysqlByDue+" WHERE version = ? AND "+where+" ORDER BY free_owner LIMIT 1",
				append([]any{dialect.PendingBetween, []byte(at.Version)}, args...)...)
		}
	}
	hasKey := " AND open_key > ''"
	if at.Box == storage.Outbox { // the store removes an empty key
		hasKey = " AND open_key >= ''"
	}
	for _, l := range g.Keys {
		where, args := d.keyQueue(at.Box, at.Version, l.Group, l.Subscriber)
		u.add("SELECT ?, 0, 0, 0, 0 FROM "+table+mysqlByKey+" WHERE "+where+hasKey+" LIMIT 1", append([]any{dialect.PendingKey}, args...)...)
	}
	for _, group := range g.Groups {
		u.add("SELECT ?, 0, 0, 0, 0 FROM "+table+mysqlByKey+
			" WHERE version = ? AND group_name = ? AND subscriber = '' AND open_key = '' LIMIT 1",
			dialect.PendingUnmatched, []byte(at.Version), []byte(group))
	}
	return u.query()
}
