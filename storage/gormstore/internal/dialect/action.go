package dialect

import (
	"context"
	"database/sql"
	"strconv"

	"github.com/capbus/gocap/storage"
)

// Action returns the assignments and the condition of an action.
func (o OperatorSQL) Action(a storage.Action, f storage.Filter) (set, where string) {
	if a == storage.Requeue {
		set = `status = 0, retries = 0, takeovers = 0, owner = NULL, expires_at = NULL, due_at = ` +
			o.Now() + `, updated_at = ` + o.Now() +
			`, last_error = CASE WHEN last_error = '` + storage.ReplacedNote + `' THEN '' ELSE last_error END`
	}
	where = o.IDIn(f.IDs) + ` AND ` + Unindexed(o.matching(f)) + ` AND `
	switch a {
	case storage.Requeue:
		where += `headers <> ` + o.erasedContent() + ` AND CASE WHEN expires_at IS NOT NULL THEN due_at IS NULL WHEN status = 1 THEN ` + o.Until(`due_at`) + ` > 0 ELSE ` +
			o.Until(`due_at`) + ` > ` + strconv.FormatInt(storage.RequeueMargin.Microseconds(), 10) + ` END`
	case storage.Disown:
		set = `owner = NULL`
		where += `expires_at IS NULL`
	case storage.Recall:
		postponed := o.Timestamp(`(` + o.Micros(o.Now()) + ` + ` + strconv.FormatInt(storage.RecallWait.Microseconds(), 10) + `)`)
		set = `owner = NULL, due_at = CASE WHEN expires_at IS NULL THEN ` + postponed + ` END`
		where += `(` + o.stateIs(storage.StateRetrying) + ` OR expires_at IS NOT NULL AND due_at IS NOT NULL)`
	case storage.Cancel:
		where += `status = 1 AND ` + o.Until(`due_at`) + ` > 0`
	default:
		where += `expires_at IS NOT NULL AND due_at IS NULL`
	}
	return set, where
}

// DelayOf reads the Status and DueIn of a row, without a lock. It returns nil if there is none. It needs
// no column that cancelling does not.
func (o OperatorSQL) DelayOf(ctx context.Context, db Querier, id storage.ID) (row *storage.Row, err error) {
	q := o.Query(`SELECT status, coalesce(` + o.Until(`due_at`) + `, 0) FROM ` + o.From(ByID) + ` WHERE ` + o.IDIn([]storage.ID{id}) + ` LIMIT 1`)
	err = q.Each(ctx, db, func(rows *sql.Rows) error {
		var micros int64
		row = &storage.Row{Record: &storage.Record{ID: id}}
		err := rows.Scan(&row.Status, &micros)
		row.DueIn = Micros(micros)
		return err
	})
	return row, err
}

// Exists selects the id of a row if it exists, without a lock.
func (o OperatorSQL) Exists(id storage.ID) Query {
	return o.Query(`SELECT id FROM ` + o.From(ByID) + ` WHERE ` + o.IDIn([]storage.ID{id}) + ` LIMIT 1`)
}
