package dialect

import (
	"context"
	"database/sql"
	"slices"
	"sync"

	"github.com/capbus/gocap/storage"
)

// PendingQuery lists the queues and groups to check for each kind of work.
type PendingQuery struct {
	Own, Orphans, Keys []storage.Lane
	Groups             []string
}

// Scope identifies the member that checks for work.
type Scope struct {
	Box     storage.Box
	Version string
	Owner   int64
}

// A pending-work query returns rows of five numbers. The first is the kind of row.
const (
	PendingHeartbeat = iota // number, beat, lease, 1 if it has expired: a heartbeat
	PendingOwn              // microseconds until the first row of the member is due
	PendingOrphan           // a former owner with a due row; 0 if unowned
	PendingBetween          // an owner missing from KnownOwners
	PendingKey              // a row with a key
	PendingUnmatched        // an unmatched row
)

// Pending is the result of a pending-work query.
type Pending struct {
	storage.Glance

	Beats   []Heartbeat
	Between []int64
}

// Any reports whether anything is left to check.
func (g *PendingQuery) Any() bool {
	return len(g.Own)+len(g.Orphans)+len(g.Keys)+len(g.Groups) > 0
}

// Cut takes up to n of each list off.
func (g *PendingQuery) Cut(n int) PendingQuery {
	return PendingQuery{Own: front(&g.Own, n), Orphans: front(&g.Orphans, n), Keys: front(&g.Keys, n), Groups: front(&g.Groups, n)}
}

func front[T any](list *[]T, n int) []T {
	n = min(n, len(*list))
	first := (*list)[:n:n]
	*list = (*list)[n:]
	return first
}

// Pending runs a pending-work query.
func (q Query) Pending(ctx context.Context, db Querier) (Pending, error) {
	s := Pending{Next: -1}
	err := q.Each(ctx, db, func(rows *sql.Rows) error {
		var kind int
		var a, b, c, d int64
		if err := rows.Scan(&kind, &a, &b, &c, &d); err != nil {
			return err
		}
		switch kind {
		case PendingHeartbeat:
			s.Beats = append(s.Beats, Heartbeat{Owner: a, At: b, Lease: c, Expired: d != 0})
		case PendingOwn:
			s.Merge(storage.Glance{Next: max(0, Micros(a))})
		case PendingOrphan:
			s.Orphans = true
		case PendingBetween:
			s.Between = append(s.Between, a)
		case PendingKey:
			s.Keys = true
		case PendingUnmatched:
			s.Unmatched = true
		}
		return nil
	})
	return s, err
}

// KnownOwners caches owners for MySQL, which cannot skip-scan in one statement and
// searches the gaps between them instead.
type KnownOwners struct {
	mu    sync.Mutex
	alive []int64 // live when last seen
	gone  []int64 // their rows are checked for due times
}

// maxKnown bounds the text of a statement.
const maxKnown = 64

// Get returns all owners in order, and those that have ended.
func (k *KnownOwners) Get() (all, gone []int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	all = slices.Concat(k.alive, k.gone)
	slices.Sort(all)
	return all, slices.Clone(k.gone)
}

// Learn updates the cache, and reports whether the query's result was complete.
func (k *KnownOwners) Learn(beats []Heartbeat, between []int64) (all bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	seen := slices.Concat(k.alive, between)
	all = len(between) == 0
	k.alive = nil
	for _, n := range seen {
		if slices.ContainsFunc(beats, func(b Heartbeat) bool { return b.Owner == n }) {
			k.alive = append(k.alive, n)
		} else {
			k.gone = append(k.gone, n)
			all = false
		}
	}
	if len(k.alive)+len(k.gone) > maxKnown {
		k.alive = nil
		k.gone = nil
		all = false
	}
	return all
}

// EmptyKeys selects the ids of up to MaxRows unfinished outbox rows whose ordering key is empty. The comparison
// also finds an empty text, which SQLite sorts before all bytes.
func (o OperatorSQL) EmptyKeys(version string) Query {
	where, order := o.IndexScan(ByKey, Ranges{Versions: []string{version}, Lanes: []KeyedQueue{{Version: version}}})
	where += ` AND ` + o.IndexedKey() + ` <= ` + o.Bytes("") + ` AND length(ordering_key) = 0`
	return o.Query(o.FirstRows(`SELECT `+o.IDBytes()+` FROM `+o.From(ByKey)+` WHERE `+where+` ORDER BY `+order, MaxRows))
}
