package gormstore

import (
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

const (
	// boundLife is how long polls of a key may skip its start, from the beginning of one that has not to their own end.
	// An operator's retry gives an unfinished row its old seq, and Store.Reserve waits this long for it to be seen.
	// An operator and the instances can be of different releases, so it must not change.
	boundLife = 1250 * time.Millisecond
	// busyKeyRows is how many rows of a key must have passed before its polls skip anything.
	busyKeyRows = 200
	// A key is forgotten after one to two such periods without a poll, or sooner among too many others.
	keyMemory, maxKeyBounds = 10 * time.Second, 10_000
)

// keyBounds lets polls of a busy key of the inbox begin at its previous head. While an old snapshot keeps finished rows in
// the index, each poll would otherwise read all of them. The outbox cannot do this, because its rows commit out of
// order. The zero value is ready.
type keyBounds struct {
	mu           sync.Mutex
	newer, older map[queueKey]keyBound
	rotated      time.Time
}

type queueKey struct{ group, subscriber, key string }

type keyBound struct {
	head     int64     // the seq of the first unfinished row at the latest poll that found one
	rows     int       // about how many rows have passed
	verified time.Time // when the latest poll from the start began
}

func (b *keyBounds) get(k queueKey) keyBound {
	if bound, ok := b.newer[k]; ok {
		return bound
	}
	return b.older[k]
}

// starts returns dialect.HeadLoad.From, and the time after which a result that depends on it is void.
func (b *keyBounds) starts(queries []storage.HeadQuery) (from map[dialect.QueryKey]int64, until time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, q := range queries {
		for _, key := range q.Keys {
			bound := b.get(queueKey{q.Group, q.Subscriber, key})
			if bound.rows < busyKeyRows || time.Since(bound.verified) >= boundLife {
				continue
			}
			if from == nil {
				from = map[dialect.QueryKey]int64{}
			}
			from[dialect.QueryKey{Query: i, Key: key}] = bound.head
			if ends := bound.verified.Add(boundLife); until.IsZero() || ends.Before(until) {
				until = ends
			}
		}
	}
	return from, until
}

// learn takes the result of a poll, in which the rows of each key are adjacent and in order.
func (b *keyBounds) learn(load dialect.HeadLoad, begun time.Time, found [][]dialect.Head) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if now.Sub(b.rotated) >= keyMemory || len(b.newer) >= maxKeyBounds {
		b.newer, b.older = map[queueKey]keyBound{}, b.newer
		b.rotated = now
	}
	for i, q := range load.Queries {
		// A key without rows stays known, because each poll of a sibling would otherwise read all its finished rows.
		for _, key := range q.Keys {
			k := queueKey{q.Group, q.Subscriber, key}
			_, skipped := load.From[dialect.QueryKey{Query: i, Key: key}]
			if bound := b.get(k); bound.rows >= busyKeyRows && !skipped {
				bound.verified = begun
				b.newer[k] = bound
			}
		}
		for rows := found[i]; len(rows) > 0; {
			head, n := rows[0], 1
			for n < len(rows) && rows[n].Key == head.Key {
				n++
			}
			rows = rows[n:]
			k := queueKey{q.Group, q.Subscriber, head.Key}
			bound := b.get(k)
			if len(q.Keys) == 0 && head.Seq >= bound.head { // a page matters only if it finds an earlier row
				continue
			}
			if head.Seq > bound.head && bound.head > 0 {
				bound.rows += int(min(int64(n), head.Seq-bound.head))
			}
			bound.head = head.Seq
			if _, skipped := load.From[dialect.QueryKey{Query: i, Key: head.Key}]; !skipped {
				bound.verified = begun
			}
			b.newer[k] = bound
		}
	}
}

// reset forgets all keys.
func (b *keyBounds) reset() {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(b.newer)
	clear(b.older)
}
