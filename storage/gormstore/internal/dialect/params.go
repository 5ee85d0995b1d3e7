package dialect

import (
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

// IDSet holds ids of rows that a statement has changed.
type IDSet map[storage.ID]bool

func (s IDSet) Add(ids []storage.ID) {
	for _, id := range ids {
		s[id] = true
	}
}

// Completion says whose rows are settled; done takes the ids that were.
type Completion struct {
	Box   storage.Box
	Owner int64
	InTx  bool // in the transaction of a handler, and never outside of it
	Done  IDSet
}

// Takeover says which rows are taken from whom.
type Takeover struct {
	Box       storage.Box
	To        int64 // who takes
	From      int64 // from whom; 0: nobody
	Died      bool
	Seqs      []int64 // seq
	MustBeDue bool
}

// InboxRow holds the values of an inbox record, moments in microseconds.
type InboxRow struct {
	*storage.Record

	RowVersion, ShortID string
	RowOwner            int64 // 0: nobody
	RowStatus           storage.Status
	RowError            string
	Due                 bool
	Keep                int64 // until it expires; negative: it does not
}

// OutcomeRow holds the values of an outcome.
type OutcomeRow struct {
	storage.Outcome

	Wait int64 // microseconds
	Text string
}

// NotNull makes an empty value of a missing one: the columns are NOT NULL.
func NotNull(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

// NullableKey makes NULL of no key.
func NullableKey(key string) any {
	if key == "" {
		return nil
	}
	return []byte(key)
}

// HasKeys reports whether a record has a key. A statement names the column only
// then: publishing without keys costs what it did.
func HasKeys(recs []*storage.Record) bool {
	return slices.ContainsFunc(recs, func(r *storage.Record) bool { return r.Key != "" })
}

// NullableOwner makes NULL of nobody.
func NullableOwner(n int64) any {
	if n == 0 {
		return nil
	}
	return n
}

// MaxName is the most bytes of a topic, and of every other name.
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

// InitialState tells the first state of a record: when it is due, as a moment (nil:
// none given) and a wait, both in microseconds.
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

// KeysInspected is of how many keys of a lane the first row is looked at. Those
// behind it wait for it.
const KeysInspected = 100

// Heartbeat is a row of instances that has not ended.
type Heartbeat struct {
	Owner, At, Lease int64 // beat and lease in microseconds
	Expired          bool  // run out by the database's clock
}

// LaneOwner is a lane in which an owner who is not living has due rows; owner 0 is
// nobody.
type LaneOwner struct {
	Lane       int
	Owner      int64
	Subscriber string
}

// NoLane stands for a lane that only fills up a text.
const NoLane = -1

// EverySubscriber tells that a lane means all of its group.
func EverySubscriber(b storage.Box, q storage.Query) bool { return b == storage.Inbox && q.Stale > 0 }

// rowOverhead is what a row adds to a statement beside its headers and body.
const rowOverhead = 2 << 10

func Size(r *storage.Record) int { return rowOverhead + len(r.Headers) + len(r.Body) + len(r.Fault) }
