package dialect

import (
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/storage"
)

// Reserve returns the arguments of a Builder.Change that reserves the failed terminal rows of a filter with ids.
func (o OperatorSQL) Reserve(mark time.Time, f storage.Filter) (set, where string) {
	_, where = o.Action(storage.Requeue, f)
	return `expires_at = NULL, owner = NULL, due_at = ` + o.literalTime(mark), where + ` AND status = 3 AND expires_at IS NOT NULL`
}

// SetKeys gives reserved rows their ordering keys.
func (o OperatorSQL) SetKeys(r storage.Reservation) Query {
	keys := o.caseOfRow(r.Rows, func(row storage.ReservedRow) string { return o.Add([]byte(row.Key), "bytea") })
	return o.Query(UpdateOrDelete(o.From(ByID), `ordering_key = `+keys, o.IDIn(r.IDs())+o.andReserved(r.Mark)))
}

// RequeueReserved returns the arguments of a Builder.Change that requeues reserved rows.
func (o OperatorSQL) RequeueReserved(mark time.Time, ids []storage.ID) (set, where string) {
	set, where = o.Action(storage.Requeue, storage.Filter{Box: o.Box, IDs: ids})
	return set, where + o.andReserved(mark)
}

// RestoreReserved makes reserved rows terminal again.
func (o OperatorSQL) RestoreReserved(r storage.Reservation) Query {
	expiries := o.caseOfRow(r.Rows, func(row storage.ReservedRow) string { return o.Add(row.ExpiresAt.UnixMicro(), "bigint") })
	return o.Query(UpdateOrDelete(o.From(ByID), `due_at = NULL, owner = NULL, expires_at = `+o.Timestamp(expiries), o.IDIn(r.IDs())+o.andReserved(r.Mark)))
}

func (o OperatorSQL) andReserved(mark time.Time) string {
	return ` AND expires_at IS NULL AND due_at = ` + o.literalTime(mark)
}

// literalTime has no parameter, because the assignments of Builder.Change must have none.
func (o OperatorSQL) literalTime(t time.Time) string {
	return o.Timestamp(strconv.FormatInt(t.UnixMicro(), 10))
}

// caseOfRow returns an expression that has a value of its own for each row.
func (o OperatorSQL) caseOfRow(rows []storage.ReservedRow, value func(storage.ReservedRow) string) string {
	var text strings.Builder
	for _, row := range rows {
		text.WriteString(` WHEN ` + o.Add(row.ID[:], "bytea"))
		text.WriteString(` THEN ` + value(row))
	}
	return `(CASE ` + o.IDBytes() + text.String() + ` END)`
}
