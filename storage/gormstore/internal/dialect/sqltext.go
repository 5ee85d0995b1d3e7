package dialect

import (
	"slices"
	"strings"

	"github.com/capbus/gocap/storage"
)

// Columns of the small tables.
const (
	InstanceColumns = `number, box, version, transport, destination, joined_at, beat_at, lease, ended_at, died`
	LockColumns     = `name, holder, held_until`
)

// DueIndexFilter must match the predicate of the due-time index. It excludes
// unfinished rows with an ordering key.
const DueIndexFilter = ` AND (ordering_key IS NULL OR expires_at IS NOT NULL)`

// KeyIndexFilter must match the predicate of the ordering-key index.
const KeyIndexFilter = `ordering_key IS NOT NULL AND expires_at IS NULL`

// StaleMicros is how long rows must have been due, in microseconds.
func StaleMicros(q storage.Query) int64 { return max(q.Stale, 0).Microseconds() }

// Placeholders returns n parameters for a list.
func Placeholders(n int) string {
	return strings.Repeat("?,", n-1) + "?"
}

// Tuples returns n times the given tuple.
func Tuples(n int, tuple string) string {
	return strings.Repeat(tuple+",", n-1) + tuple
}

// Args returns a list as arguments.
func Args[T any](list []T) []any {
	args := make([]any, len(list), len(list)+4)
	for i, v := range list {
		args[i] = v
	}
	return args
}

// IDArgs returns ids as arguments of bytes.
func IDArgs(list []storage.ID) []any {
	args := make([]any, len(list), len(list)+2)
	for i := range list {
		args[i] = slices.Clone(list[i][:])
	}
	return args
}

// TxLimit leaves two of the connections to the engines.
func TxLimit(conns int) int {
	if conns <= 0 {
		return 0
	}
	return max(conns-2, 1)
}

// OneVersion returns the ranges of a version, or of all if it is empty.
func OneVersion(version string) Ranges {
	if version == "" {
		return Ranges{}
	}
	return Ranges{Versions: []string{version}}
}

// PartialIndexScan implements Builder.IndexScan for databases with partial indexes.
func PartialIndexScan(w Builder, b storage.Box, ix Index, in Ranges) (where, order string) {
	if len(in.Versions) > 0 && (ix == ByDue || ix == ByKey || ix == ByExpiry || ix == ByKept) {
		where = `version = ` + w.Add(in.Versions[0], "text") + ` AND `
	}
	if in.Queue != nil {
		where += inQueue(w, ix, *in.Queue) + ` AND `
	} else if ix == ByKey && b == storage.Inbox && len(in.Lanes) > 0 {
		where += amongQueues(w, in.Lanes) + ` AND `
	}
	switch ix {
	case ByDelayed:
		return `status = 1`, `seq`
	case ByFailed:
		return `status = 3`, `seq`
	case ByDue:
		order = `version, owner, due_at, seq`
		if b == storage.Inbox {
			order = `version, owner, group_name, subscriber, due_at, seq`
		}
		return where + `due_at IS NOT NULL` + DueIndexFilter, order
	case ByKey:
		order = `version, ordering_key, seq`
		if b == storage.Inbox {
			order = `version, group_name, subscriber, ordering_key, seq`
		}
		return where + KeyIndexFilter, order
	case ByExpiry:
		return where + `due_at IS NULL`, `version, expires_at`
	case ByKept:
		return where + `due_at IS NULL AND expires_at > ` + KeptFrom(w), `version, expires_at`
	}
	return `1 = 1`, `seq` // the caller has bounds, and SQLite would take another one instead
}

// amongQueues takes the sorted queues of one group. Its condition includes the subscriptions between them.
func amongQueues(w Builder, queues []KeyedQueue) string {
	first := queues[0]
	last := queues[len(queues)-1]
	return `group_name = ` + w.Add(first.Group, "text") + ` AND subscriber >= ` + w.Add(first.Subscriber, "text") + ` AND subscriber <= ` + w.Add(last.Subscriber, "text")
}

func inQueue(w Builder, ix Index, q OwnedQueue) string {
	subscription := `group_name = ` + w.Add(q.Group, "text") + ` AND subscriber = ` + w.Add(q.Subscriber, "text")
	switch {
	case ix == ByKey:
		return subscription
	case q.Owner == 0:
		return subscription + ` AND owner IS NULL`
	}
	return subscription + ` AND owner = ` + w.Add(q.Owner, "bigint")
}
