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

// After a switch between OrderedWith and Sequential, the rows of one message key have stored keys of different kinds.
// So a row of a shared order waits for every older one of another kind. That rule reads only the rows, and so is the
// same on the instances of both releases. Rows that have moved into a sequence count as the oldest.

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
	d := g.defined()
	key := kindInOrder{rt, head.Lease.Version(), orderkey.KindOf(head.Key)}
	if stored, found := d.barriers.Load(key); found {
		last, _ := stored.(barrier)
		mayMissRows := last.seq == noBarrier && d.mixesKeys(rt.Name) && !readAt.Before(last.begun)
		if head.Position.Seq < last.seq && !mayMissRows {
			return last.seq
		}
	}
	next := barrier{seq: noBarrier, begun: time.Now()}
	for other, err := range otherKinds(ctx, head.Lease, key) {
		if err != nil {
			return 0
		}
		if other.Seq < head.Position.Seq || orderkey.KindOf(other.Key) == orderkey.Moved {
			g.warnOfBarrier(ctx, rt, head, other)
			return 0
		}
		next.seq = min(next.seq, other.Seq)
	}
	d.barriers.Store(key, next)
	return next.seq
}

// mixesKeys reports whether a subscription can still get rows with keys of different kinds.
func (d *definition) mixesKeys(subscriber string) bool {
	s := d.Subscription(subscriber)
	return s != nil && s.MixedKeys
}

// warnOfBarrier stays silent about an older row that only waits for its turn.
func (g *Group) warnOfBarrier(ctx context.Context, rt *attempt.Route, waiting *engine.Row, older storage.Head) {
	if waiting.Age > time.Minute && older.DueIn > 2*unservedWait {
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
