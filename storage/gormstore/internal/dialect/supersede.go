package dialect

import "github.com/capbus/gocap/storage"

// Failed selects those of the message ids whose rows in a scope have failed permanently or are held, and are not erased.
func (o OperatorSQL) Failed(scope storage.InboxScope, messageIDs []string) Query {
	q := o.Received(scope, messageIDs)
	q.Text += ` AND ` + Unindexed(o.stateIs(storage.StateFailed)+` AND headers <> `+o.erasedContent())
	return q
}

// Supersedable returns the condition of storage.Member.Supersede.
func (o OperatorSQL) Supersedable(id storage.ID, by *storage.Record) string {
	failed := `status = 3 AND expires_at IS NOT NULL`
	if keepsCallback := by.Fault != "" && by.FaultCallback; !keepsCallback {
		failed += ` AND due_at IS NULL`
	}
	return o.IDIn([]storage.ID{id}) + ` AND ` + Unindexed(failed+` AND headers <> `+o.erasedContent())
}

// Unindexed hides a condition from the planner, which could otherwise read all failed rows, or all of a version, for it.
func Unindexed(condition string) string { return `CASE WHEN ` + condition + ` THEN 1 ELSE 0 END = 1` }
