package rollout

import (
	"context"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/consumer/orderkey"
	"github.com/capbus/gocap/internal/diag/condition"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// A release switches a shared order from OrderedWith to Sequential. The inbox then has these rows of account 7:
//
//	seq 10, key "7"                 a withdrawal, which waits for its retry
//	seq 11, key "gocap-sequence:0"  the closing of the account
//
// Each is the first row of its stored key, so both could start, and the closing would overtake the withdrawal.
//
// So a row of a shared order waits for every older row whose key is of another kind; see orderkey.Kind. The seq of the oldest
// such row is the barrier, here 10. That rule reads only the rows, and so is the same on the instances of both releases.
// Rows that have moved into a sequence from another subscription count as the oldest.

const (
	noBarrier = math.MaxInt64
	// headPageGrowth keeps the first page at one key, which usually decides.
	headPageGrowth = 16
)

// kindInOrder has a version because a search sees only the rows of one.
type kindInOrder struct {
	rt      *attempt.Route
	version string
	kind    orderkey.Kind
}

// barrier is the seq of the oldest unfinished row of another kind, as found by a search that has begun at a time.
type barrier struct {
	seq   int64
	begun time.Time
}

// Barrier returns the seq above which the rows of a head's key must wait. It holds for those that were stored before readAt.
func (g *Group) Barrier(ctx context.Context, head *engine.Row, readAt time.Time) int64 {
	rt := g.ro.routeOf(head.Record)
	if head.Key == "" || rt == nil || !rt.SharesOrder() {
		return noBarrier
	}
	key := kindInOrder{rt, head.Lease.Version(), orderkey.KindOf(head.Key)}
	seq, older, err := g.findBarrier(ctx, head.Lease, key, head.Position.Seq, readAt)
	if older != nil || err != nil {
		return 0
	}
	return seq
}

// Blocked implements engine.KeyBlocker for a shared order. It only spares the workers the rows that Barrier
// would refuse, so it trusts the last search. Only a sequence names the key whose turn it is, because there are few.
func (g *Group) Blocked(ctx context.Context, lease *engine.Lease, rt *attempt.Route, heads []storage.Head) (map[string]string, error) {
	blocked := map[string]string{}
	blockers := map[orderkey.Kind]*storage.Head{}
	for _, h := range heads {
		kind := orderkey.KindOf(h.Key)
		older := blockers[kind]
		if older == nil || !goesFirst(*older, h.Seq) {
			var err error
			if _, older, err = g.findBarrier(ctx, lease, kindInOrder{rt, lease.Version(), kind}, h.Seq, time.Time{}); err != nil {
				return nil, err
			}
		}
		if older == nil {
			continue
		}
		blockers[kind] = older
		blocked[h.Key] = ""
		if kind == orderkey.FromPartition && older.DueIn <= 0 {
			blocked[h.Key] = older.Key
		}
	}
	return blocked, nil
}

// findBarrier returns either the barrier for the head with a seq, or a row for which that head must wait.
func (g *Group) findBarrier(ctx context.Context, lease *engine.Lease, key kindInOrder, seq int64, readAt time.Time) (int64, *storage.Head, error) {
	d := g.defined()
	if stored, found := d.barriers.Load(key); found {
		last, _ := stored.(barrier)
		mayMissRows := last.seq == noBarrier && d.mixesKeys(key.rt.Name) && !readAt.Before(last.begun)
		if seq < last.seq && !mayMissRows {
			return last.seq, nil, nil
		}
		if mayMissRows { // otherwise Blocked would keep trusting it, if this search stores nothing
			d.barriers.CompareAndDelete(key, stored)
		}
	}
	next := barrier{seq: noBarrier, begun: time.Now()}
	for other, err := range otherKinds(ctx, lease, key) {
		if err != nil {
			return 0, nil, err
		}
		if goesFirst(other, seq) {
			g.warnOfBarrier(ctx, key.rt, other)
			return 0, &other, nil
		}
		next.seq = min(next.seq, other.Seq)
	}
	d.barriers.Store(key, next)
	return next.seq, nil, nil
}

// goesFirst reports whether the row with a seq must wait for a head of another kind.
func goesFirst(other storage.Head, seq int64) bool {
	return other.Seq < seq || orderkey.KindOf(other.Key) == orderkey.Moved
}

// mixesKeys reports whether a subscription can still get rows with keys of different kinds.
func (d *definition) mixesKeys(subscriber string) bool {
	s := d.Subscription(subscriber)
	return s != nil && s.MixedKeys
}

// standstill is the time in which searches have kept finding an older row that is not due.
type standstill struct{ first, last time.Time }

// warnOfBarrier stays silent about an older row that only waits for its turn.
func (g *Group) warnOfBarrier(ctx context.Context, rt *attempt.Route, older storage.Head) {
	if older.DueIn <= 2*unservedWait {
		return
	}
	stored, _ := g.standstills.Load(rt)
	s, _ := stored.(standstill)
	if time.Since(s.last) > time.Minute {
		s.first = time.Now()
	}
	s.last = time.Now()
	g.standstills.Store(rt, s)
	if time.Since(s.first) > time.Minute {
		detail := condition.Subscription(rt.Name, g.name) + " has some with other keys; retry or give up those that fail"
		g.ro.cfg.Conditions.Warn(ctx, condition.EarlierRows, rt.LogKey(), detail)
	}
}

// otherKinds yields the first row of each key for which the rows of a kind can have to wait.
func otherKinds(ctx context.Context, lease *engine.Lease, of kindInOrder) iter.Seq2[storage.Head, error] {
	return func(yield func(storage.Head, error) bool) {
		for _, keys := range of.kind.Others() {
			q := storage.HeadQuery{Group: of.rt.Group, Subscriber: of.rt.Name, After: keys.After, Limit: 1}
			for {
				bounded, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
				heads, err := lease.Heads(bounded, q)
				cancel()
				if err != nil {
					yield(storage.Head{}, err)
					return
				}
				for _, h := range heads {
					if orderkey.KindOf(h.Key) != of.kind && !yield(h, nil) {
						return
					}
					q.After = h.Key
				}
				if len(heads) < q.Limit || keys.Before != "" && q.After >= keys.Before {
					break
				}
				q.Limit = min(q.Limit*headPageGrowth, storage.MaxPage)
			}
		}
	}
}

// keepSequences gives new records the key of a sequence while the definition has one, whatever this instance has.
// Otherwise the receivers of two releases would alternate the kinds, and each change of kind costs a wait.
func (d *definition) keepSequences(recs []*storage.Record, keys orderkey.Keys) {
	for _, rec := range recs {
		if slices.Contains(d.staysSequential, rec.Subscriber) {
			rec.Key = keys.For(&attempt.Route{Sequential: true})
		}
	}
}
