package memstore

import (
	"bytes"
	"maps"
	"math"
	"time"

	"github.com/capbus/gocap/storage"
)

// row is a row of a table. Of its record, Position and Age are made when it is
// read.
type row struct {
	storage.Record
	seq     int64
	added   time.Duration
	updated time.Duration // see storage.Row.UpdatedAt
	open    bool          // due_at is set: there is something to do
	due     time.Duration // if open
	expires time.Duration // if Final
}

type queueKey struct{ version, group, subscriber string }

type groupKey struct{ version, group string }

// inboxKey is what makes an inbox record one and the same.
type inboxKey struct{ version, group, subscriber, topic, message string }

// table is one box. Everything is reached through an index that holds just the
// rows it is for, so that finished rows cost a poll nothing.
type table struct {
	inbox    bool
	rows     map[storage.ID]*row
	peak     int // highest row count since the maps were made
	seq      int64
	keys     map[inboxKey]*row              // inbox
	queues   map[queueKey]map[int64]*order  // open rows by owner, by due time; not those in keyed
	keyed    map[queueKey]map[string]*order // unfinished rows with a key, by seq
	waiting  map[groupKey]*order            // inbox: unmatched rows, by seq
	expiring map[string]*order              // by version: what Purge may delete, by expiry
	tenants  map[queueKey]*tenantIndex
}

func newTable(inbox bool) *table {
	return &table{
		inbox:    inbox,
		rows:     map[storage.ID]*row{},
		keys:     map[inboxKey]*row{},
		queues:   map[queueKey]map[int64]*order{},
		keyed:    map[queueKey]map[string]*order{},
		waiting:  map[groupKey]*order{},
		expiring: map[string]*order{},
		tenants:  map[queueKey]*tenantIndex{},
	}
}

// newRow makes a row of what the caller sets in a record. The bytes are copied,
// so that the caller may do with his as he likes.
func (t *table) newRow(rec *storage.Record, now time.Duration) *row {
	t.seq++
	return &row{
		ID: rec.ID, Version: rec.Version, Topic: rec.Topic, Owner: rec.Owner,
		Headers: bytes.Clone(rec.Headers), Body: bytes.Clone(rec.Body),
		Group: rec.Group, Subscriber: rec.Subscriber, MessageID: rec.MessageID,
		Key: rec.Key, Tenant: rec.Tenant, TenantHeader: rec.TenantHeader,
		seq: t.seq, added: now, updated: now, open: true, due: now,
	}
}

func (r *row) size() int { return len(r.Headers) + len(r.Body) }

func (r *row) queue() queueKey { return queueKey{r.Version, r.Group, r.Subscriber} }

func (r *row) group() groupKey { return groupKey{r.Version, r.Group} }

func (r *row) key() inboxKey {
	return inboxKey{r.Version, r.Group, r.Subscriber, r.Topic, r.MessageID}
}

// finish makes a row terminal. With a pending callback it stays owned and due.
func (r *row) finish(st storage.Status, now, keep time.Duration, callback bool) {
	r.Status = st
	r.Final = true
	r.expires = plus(now, keep)
	r.open = callback
	r.due = now
	if !callback {
		r.Owner = 0
	}
}

// insert adds a row that is in no index yet.
func (t *table) insert(r *row) {
	t.rows[r.ID] = r
	t.peak = max(t.peak, len(t.rows))
	if t.inbox {
		t.keys[r.key()] = r
	}
	t.index(r)
}

func (t *table) remove(r *row) {
	t.unindex(r)
	delete(t.rows, r.ID)
	if t.keys[r.key()] == r {
		delete(t.keys, r.key())
	}
}

// change lets f write to a row that is in the table.
func (t *table) change(r *row, f func()) {
	t.unindex(r)
	f()
	t.index(r)
}

func (t *table) index(r *row) {
	if r.inOrder() {
		keys := t.keyed[r.queue()]
		if keys == nil {
			keys = map[string]*order{}
			t.keyed[r.queue()] = keys
		}
		head := keys[r.Key].first()
		into(keys, r.Key).insert(pos{seq: r.seq}, r)
		t.replaceHead(head, keys[r.Key].first())
	} else if r.open {
		t.indexTenant(r)
		owners := t.queues[r.queue()]
		if owners == nil {
			owners = map[int64]*order{}
			t.queues[r.queue()] = owners
		}
		into(owners, r.Owner).insert(pos{r.due, r.seq}, r)
	} else if r.Final {
		into(t.expiring, r.Version).insert(pos{r.expires, r.seq}, r)
	}
	if t.unmatched(r) {
		into(t.waiting, r.group()).insert(pos{seq: r.seq}, r)
	}
}

func (t *table) unindex(r *row) {
	if r.inOrder() {
		keys := t.keyed[r.queue()]
		head := keys[r.Key].first()
		from(keys, r.Key, pos{seq: r.seq})
		t.replaceHead(head, keys[r.Key].first())
		if len(keys) == 0 {
			delete(t.keyed, r.queue())
		}
	} else if r.open {
		owners := t.queues[r.queue()]
		from(owners, r.Owner, pos{r.due, r.seq})
		t.unindexTenant(r)
		if len(owners) == 0 {
			delete(t.queues, r.queue())
		}
	} else if r.Final {
		from(t.expiring, r.Version, pos{r.expires, r.seq})
	}
	if t.unmatched(r) {
		from(t.waiting, r.group(), pos{seq: r.seq})
	}
}

// inOrder reports whether a row waits for those before it that have its key.
func (r *row) inOrder() bool { return r.Key != "" && !r.Final }

// unmatched reports whether a row of the inbox waits for its subscriptions.
func (t *table) unmatched(r *row) bool { return t.inbox && r.Subscriber == "" && !r.Final }

// shrink gives the memory of deleted entries back, which a map keeps.
func (t *table) shrink() {
	if t.peak < 4096 || len(t.rows) > t.peak/4 {
		return
	}
	t.peak = len(t.rows)
	t.rows = rebuilt(t.rows)
	t.keys = rebuilt(t.keys)
}

func rebuilt[K comparable](m map[K]*row) map[K]*row {
	c := make(map[K]*row, len(m))
	maps.Copy(c, m)
	return c
}

func into[K comparable](m map[K]*order, k K) *order {
	o := m[k]
	if o == nil {
		o = &order{}
		m[k] = o
	}
	return o
}

// from removes what is at p, and the order with its last row.
func from[K comparable](m map[K]*order, k K, p pos) {
	o := m[k]
	o.remove(p)
	if o.count == 0 {
		delete(m, k)
	}
}

// read makes the record that a reader gets.
func (s *Store) read(r *row, now time.Duration) *storage.Record {
	rec := r.Record
	rec.Position.Seq = r.seq
	if r.open {
		rec.Position.DueAt = s.instant(r.due)
		rec.Rescheduled = r.Group != "" && r.due > r.added
	}
	rec.Age = now - r.added
	return &rec
}

// plus adds durations without overflow.
func plus(a, b time.Duration) time.Duration {
	switch sum := a + b; {
	case b > 0 && sum < a:
		return math.MaxInt64
	case b < 0 && sum > a:
		return math.MinInt64
	default:
		return sum
	}
}
