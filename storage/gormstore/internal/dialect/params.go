package dialect

import (
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/takeover"
)

// IDSet holds ids of rows that a statement has changed.
type IDSet map[storage.ID]bool

// Add inserts ids.
func (s IDSet) Add(ids []storage.ID) {
	for _, id := range ids {
		s[id] = true
	}
}

// ErrOutsideTx means that a statement with Completion.InTx has found that its transaction had ended before.
var ErrOutsideTx = fmt.Errorf("%w: it had ended before the outcome was recorded", storage.ErrTxDone)

// Completion identifies the owner that records outcomes. Done receives the changed
// ids.
type Completion struct {
	Box   storage.Box
	Owner int64
	InTx  bool // in the transaction of a handler, and never outside of it
	Done  IDSet
	// Literals allows values in a statement's text, because nothing keeps a prepared statement for each text.
	Literals bool
	// WithCommit means that the statement of Succeed is sent in one text with COMMIT, and so can have no arguments.
	WithCommit bool
}

// Retention is what Succeed keeps of a row.
type Retention struct {
	Micros   int64 // until the row expires
	Compact  bool  // see storage.Outcome.Compact
	Expired  bool  // a compacted row gets storage.ExpiredNote
	Replaced bool  // the row gets storage.ReplacedNote
	Tenant   bool  // the table has TenantColumn
}

// Assignments returns those that compact a row or give it a note, each after a comma. marker is the literal for
// storage.ErasedContent.
func (r Retention) Assignments(marker string) string {
	note := storage.CompactedNote
	switch {
	case !r.Compact && r.Replaced:
		return `, last_error = '` + storage.ReplacedNote + `'`
	case !r.Compact:
		return ``
	case r.Replaced:
		note = storage.ReplacedNote
	case r.Expired:
		note = storage.ExpiredNote
	}
	set := `, ordering_key = NULL, headers = ` + marker + `, body = ` + marker + `, last_error = '` + note + `'`
	if r.Tenant {
		set += `, ` + TenantColumn + ` = NULL`
	}
	return set
}

// Takeover describes a transfer of rows between owners.
type Takeover struct {
	Box       storage.Box
	To        int64
	From      int64 // 0 for unowned rows
	Died      bool
	Seqs      []int64
	MustBeDue bool
}

// InboxRow adds the column values that the store derives from an inbox record. Its
// fields must not shadow those of Record. Keep is in microseconds.
type InboxRow struct {
	*storage.Record

	RowVersion, ShortID string
	RowTenant           string // empty if the table lacks TenantColumn
	Member              int64  // that inserts it
	RowOwner            int64  // 0 if unowned
	RowStatus           storage.Status
	RowError            string
	Due                 bool
	Keep                int64 // until it expires; negative: it does not
	// The row is due DueAfter microseconds after DueFrom, or after the statement's time if that is 0.
	// Its added_at must not be earlier, which would mark it as rescheduled.
	DueFrom, DueAfter int64
}

// OutcomeRow holds the values of an outcome.
type OutcomeRow struct {
	storage.Outcome

	Wait int64 // microseconds
	Text string
}

// NotNull replaces nil with an empty value.
func NotNull(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

// NullableKey maps an empty key to NULL.
func NullableKey(key string) any {
	if key == "" {
		return nil
	}
	return []byte(key)
}

// HasKeys reports whether any record has an ordering key. Inserts omit the column
// otherwise.
func HasKeys(recs []*storage.Record) bool {
	return slices.ContainsFunc(recs, func(r *storage.Record) bool { return r.Key != "" })
}

// NullableOwner maps 0 to NULL.
func NullableOwner(n int64) any {
	if n == 0 {
		return nil
	}
	return n
}

// MaxName is the maximum length of a topic or other name, in bytes.
const MaxName = 255

// GivenIDs returns the ids that came from the caller and so may exist already.
func GivenIDs(recs []*storage.Record) []storage.ID {
	var given []storage.ID
	for _, r := range recs {
		if r.GivenID {
			given = append(given, r.ID)
		}
	}
	return given
}

// InitialState returns a record's status, due time (or nil) and delay, in
// microseconds.
func InitialState(r *storage.Record) (st storage.Status, due any, wait int64) {
	switch {
	case !r.DueAt.IsZero():
		return storage.Delayed, r.DueAt.UnixMicro(), 0
	case r.Delay > 0:
		return storage.Delayed, nil, MicrosUp(r.Delay)
	}
	return storage.Scheduled, nil, 0
}

// MicrosUp is a wait in microseconds, never shorter than asked for.
func MicrosUp(d time.Duration) int64 {
	if d <= 0 {
		return 0
	}
	us := d.Microseconds()
	if d%time.Microsecond != 0 {
		us++
	}
	return us
}

// Heartbeat is a row of instances that has not ended.
type Heartbeat = takeover.Heartbeat

// QueueOwner pairs a queue index with a former owner, or 0 for unowned rows.
type QueueOwner = takeover.QueueOwner

// NoQueue marks padding in a list of queues.
const NoQueue = -1

// EverySubscriber reports whether each Lane of q covers its whole group.
func EverySubscriber(b storage.Box, q storage.Query) bool { return b == storage.Inbox && q.Stale > 0 }

// rowOverhead is what a row adds to a statement beside its headers and body.
const rowOverhead = 2 << 10

// Size estimates the bytes that a record adds to a statement.
func Size(r *storage.Record) int { return rowOverhead + len(r.Headers) + len(r.Body) + len(r.Fault) }
