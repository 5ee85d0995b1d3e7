package mongodb

import (
	"cmp"
	"context"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/takeover"
)

// staleKeys is how many keys of a subscription one poll for stale messages sees.
const staleKeys = 1000

// TakeOver implements storage.Member. An idle poll only reads.
func (m *member) TakeOver(ctx context.Context, q storage.Query) ([]*storage.Record, error) {
	return call(ctx, m.s, "take over", func(ctx context.Context) (taken []*storage.Record, err error) {
		if len(q.IDs) > 0 {
			return m.takeByID(ctx, q.IDs)
		}
		if err := checkLanes(q); err != nil {
			return nil, err
		}
		onlyUnowned := takeover.OnlyUnowned(m.in.Box, q)
		var locks takeover.Locks
		if q.Locked && !onlyUnowned {
			held, err := m.hold(ctx, q.Lanes)
			if q, locks = takeover.Holding(q, held); err != nil || len(q.Lanes) == 0 {
				return nil, err
			}
		}
		interrupted := &m.interrupted
		if q.Stale > 0 {
			interrupted = &m.interruptedStale
		}
		wait := cmp.Or(interrupted.Swap(nil), new(lockWait))
		if onlyUnowned {
			taken, err = m.takeUnowned(ctx, q, wait)
		} else {
			taken, err = m.takeByLane(ctx, q, locks, wait)
		}
		slices.SortStableFunc(taken, func(a, b *storage.Record) int { return a.Position.DueAt.Compare(b.Position.DueAt) })
		if err != nil {
			interrupted.Store(wait)
		}
		return taken, err
	})
}

func (m *member) takeByID(ctx context.Context, ids []storage.ID) ([]*storage.Record, error) {
	docs, err := find[message](ctx, m.box.Collection, bson.M{"_id": inIDs(ids), "version": m.in.Version, "due": exists()}, byID().SetProjection(fields("owner")))
	if err != nil {
		return nil, err
	}
	r, err := m.declareDead(ctx, ownersOf(docs))
	if err != nil {
		return nil, err
	}
	return m.take(ctx, r, slices.DeleteFunc(docs, func(d *message) bool { return r.lives(d.Owner) }), exists(), new(lockWait))
}

// takeUnowned makes one read if the outbox has no due message without an owner.
func (m *member) takeUnowned(ctx context.Context, q storage.Query, wait *lockWait) ([]*storage.Record, error) {
	now, err := m.s.now(ctx)
	if err != nil {
		return nil, err
	}
	const noOwner = 0
	_, docs, err := m.candidates(ctx, q, []*message{{Queue: queueName(m.in.Version, "", "", noOwner)}}, now)
	if err != nil || len(docs) == 0 {
		return nil, err
	}
	r, _, err := m.leases(ctx, nil) // it fails if the member's own lease has expired
	if err != nil {
		return nil, err
	}
	return m.take(ctx, r, docs, bson.M{"$lte": now}, wait)
}

func (m *member) takeByLane(ctx context.Context, q storage.Query, locks takeover.Locks, wait *lockWait) ([]*storage.Record, error) {
	heads, err := aggregate[message](ctx, m.box.Collection, indexQueue, queueHeads(m.in.Version))
	if err != nil {
		return nil, err
	}
	var keyed []*message
	if q.Stale > 0 {
		if keyed, err = m.keyHeadsOfGroups(ctx, q.Lanes); err != nil {
			return nil, err
		}
	}
	r, err := m.declareDead(ctx, ownersOf(slices.Concat(heads, keyed)))
	if err != nil {
		return nil, err
	}
	now, err := m.s.now(ctx)
	if err != nil {
		return nil, err
	}
	by := after(now, -max(q.Stale, 0))
	orphans := slices.DeleteFunc(slices.Concat(heads, keyed), func(d *message) bool {
		return r.lives(d.Owner) || d.dueAt() > by || laneOf(d, q) < 0 || !locks.Allow(d.Group, d.Subscriber, d.Owner)
	})
	if q.Stale > 0 {
		orphans = slices.DeleteFunc(orphans, func(d *message) bool {
			return slices.Contains(q.Spared, storage.SubscriptionName{Group: d.Group, Subscriber: d.Subscriber})
		})
		if orphans, err = m.unserved(ctx, r, heads, orphans); err != nil {
			return nil, err
		}
	}
	var taken []*storage.Record
	for round := 0; round < takeover.Rounds && len(q.Lanes) > 0; round++ {
		found, docs, err := m.candidates(ctx, q, orphans, by)
		if err != nil {
			return nil, err
		}
		recs, err := m.take(ctx, r, docs, bson.M{"$lte": by}, wait)
		if err != nil {
			return nil, err
		}
		taken = append(taken, recs...)
		if q.Stale > 0 {
			break
		}
		q = takeover.Remainder(q, found, recs)
	}
	return taken, nil
}

// laneOf returns the index of the lane that covers a message, or -1.
func laneOf(d *message, q storage.Query) int {
	return slices.IndexFunc(q.Lanes, func(l storage.Lane) bool {
		return l.Group == d.Group && (q.Stale > 0 || l.Subscriber == d.Subscriber)
	})
}

// keyHeadsOfGroups returns the first messages of the keys in every subscription of the lanes' groups.
func (m *member) keyHeadsOfGroups(ctx context.Context, lanes []storage.Lane) ([]*message, error) {
	var heads []*message
	for _, l := range lanes {
		some, err := m.box.keyHeads(ctx, under(m.in.Version, l.Group), staleKeys)
		if err != nil {
			return nil, err
		}
		heads = append(heads, some...)
	}
	return heads, nil
}

// keyHeads returns the first messages of up to limit keys in each of the matching subscriptions.
func (b *box) keyHeads(ctx context.Context, subscriptions bson.M, limit int) ([]*message, error) {
	queues, err := distinct(ctx, b.Collection, "ordered", bson.M{"ordered": subscriptions})
	if err != nil {
		return nil, err
	}
	var heads []*message
	for _, queue := range queues {
		page, err := b.headPage(ctx, queue, "", limit)
		if err != nil {
			return nil, err
		}
		heads = append(heads, page...)
	}
	return heads, nil
}

// unserved returns the orphans of subscriptions in which no other live member owns messages.
func (m *member) unserved(ctx context.Context, r roster, queueHeads, orphans []*message) (kept []*message, err error) {
	var others []int64
	for number, i := range r {
		if number != m.number && r.lives(number) && i.Version == m.in.Version && i.Box == m.in.Box.String() {
			others = append(others, number)
		}
	}
	served := map[string]bool{}
	for _, d := range queueHeads {
		if slices.Contains(others, d.Owner) {
			served[joined(m.in.Version, d.Group, d.Subscriber)] = true
		}
	}
	for _, d := range orphans {
		queue := joined(m.in.Version, d.Group, d.Subscriber)
		if _, known := served[queue]; !known && len(others) > 0 && d.Subscriber != "" {
			n, err := count(ctx, m.box.Collection, indexOrdered, bson.M{"ordered": queue, "owner": in(others)}, 1)
			if err != nil {
				return nil, err
			}
			served[queue] = n > 0
		}
		if d.Subscriber == "" || !served[queue] {
			kept = append(kept, d)
		}
	}
	return kept, nil
}

// candidates returns the messages to take, within the query's limits. An orphan with a key
// stands for itself, and any other for its queue.
func (m *member) candidates(ctx context.Context, q storage.Query, orphans []*message, by bson.DateTime) ([]takeover.Candidate, []*message, error) {
	var pipelines []pipeline
	var keyed []*message
	for _, d := range orphans {
		lane := laneOf(d, q)
		if d.Queue == "" {
			keyed = append(keyed, d)
		} else if lane >= 0 {
			pipelines = append(pipelines, append(dueIn(d.Queue, q.Lanes[lane], by), bson.M{"$project": fields("seq", "group", "subscriber", "owner", "due", "size")}))
		}
	}
	docs, err := collect(union[message](ctx, m.box.Collection, pipelines))
	bySeq := make(map[int64]*message, len(docs))
	found := takeover.WithinLimits(mapped(append(docs, keyed...), func(d *message) takeover.Candidate {
		bySeq[seqOf(d.Seq)] = d
		return takeover.Candidate{Lane: laneOf(d, q), Seq: seqOf(d.Seq), Due: d.dueAt().Time().UnixMicro(), Bytes: int64(d.Size)}
	}), q)
	return found, mapped(found, func(c takeover.Candidate) *message { return bySeq[c.Seq] }), err
}

// take makes messages the member's, if their due time matches and they still have an owner that
// is not live. It returns those that it has taken.
func (m *member) take(ctx context.Context, r roster, docs []*message, due bson.M, wait *lockWait) ([]*storage.Record, error) {
	if len(docs) == 0 {
		return nil, nil
	}
	owners, mark := ownersOf(docs), bson.NewObjectID()
	set := ownedBy(m.number)
	set[fieldMark] = mark
	if dead := slices.DeleteFunc(slices.Clone(owners), func(owner int64) bool { return !r.died(owner) }); len(dead) > 0 {
		set["takeovers"] = cond(bson.M{"$in": bson.A{"$owner", dead}}, bson.M{"$max": bson.A{"$takeovers", 1}}, "$takeovers")
	}
	update := func(ctx context.Context, ids []storage.ID) error {
		_, err := m.box.UpdateMany(ctx, bson.M{"_id": inIDs(ids), "owner": in(owners), "due": due}, pipeline{{"$set": set}}, options.UpdateMany().SetHint(indexID))
		return err
	}
	ids := idsOf(docs)
	if err := wait.update(ctx, ids, update); err != nil {
		return nil, err
	}
	return m.read(ctx, bson.M{"_id": inIDs(ids), "owner": m.number, fieldMark: mark})
}
