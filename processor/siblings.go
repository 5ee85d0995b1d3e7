package processor

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/message/sibling"
	"github.com/capbus/gocap/storage"
)

// A row also waits for the earlier rows of its key in its sibling subscriptions. A poll looks for those after it has
// read its own rows, so it sees all that were stored before them. The request for a blocked key goes to the queue
// whose turn it is, and comes back when that queue's row has finished. So nothing polls the key meanwhile.

// A call for many siblings costs about as much for one key as for a hundred. So polls use at most a third of the
// time for it, and their keys gather meanwhile.
const (
	manySiblings   = 16
	maxSiblingRest = 20 * time.Millisecond
)

// siblingHeads has the heads of some keys in the subscriptions of a group, by key.
type siblingHeads map[string][]sibling.Row

// readSiblings gives each poll the heads of its keys in its siblings, with one call for each group.
func (o *Order) readSiblings(ctx context.Context, lease *engine.Lease, polls []*queuePoll, heads [][]storage.Head) error {
	byGroup := map[string][]*queuePoll{}
	keys := map[string]map[string]bool{}
	for i, p := range polls {
		wanted := o.keysToCheck(lease.Number(), p, heads[i])
		if len(wanted) == 0 {
			continue
		}
		group := p.lane.Group
		byGroup[group] = append(byGroup[group], p)
		if keys[group] == nil {
			keys[group] = map[string]bool{}
		}
		for _, key := range wanted {
			keys[group][key] = true
		}
	}
	for group, polls := range byGroup {
		lane := polls[0].lane
		q := storage.KeyHeadQuery{Group: group, Subscribers: lane.Siblings.Names(), Keys: slices.Collect(maps.Keys(keys[group]))}
		if len(polls) == 1 {
			q.Subscribers = lane.Siblings.Of(lane.Subscriber)
		}
		begun := time.Now()
		found, err := lease.KeyHeads(ctx, q)
		if err != nil {
			return err
		}
		o.siblingRead = time.Since(begun)
		if len(q.Subscribers) > manySiblings {
			o.restUntil = time.Now().Add(min(2*o.siblingRead, maxSiblingRest))
		}
		byKey := make(siblingHeads, len(q.Keys))
		for _, key := range q.Keys {
			byKey[key] = nil
		}
		for _, h := range found {
			byKey[h.Key] = append(byKey[h.Key], sibling.Row(h))
		}
		for _, p := range polls {
			p.siblings = byKey
		}
	}
	return nil
}

// patience returns how long a poll may read its queues one by one. They share one call for their siblings, so a
// poll for each of 200 siblings would repeat that call 200 times. A poll also reads ahead only among its own queues.
func (o *Order) patience() time.Duration {
	const callsForSiblings = 8
	return min(callsForSiblings*o.siblingRead, readAheadFor)
}

// keysToCheck returns the keys that a poll has asked for, or those of a page whose head could start.
func (o *Order) keysToCheck(number int64, p *queuePoll, rows []storage.Head) (keys []string) {
	if len(p.lane.Siblings.Of(p.lane.Subscriber)) == 0 {
		return nil
	}
	keys = slices.Clone(p.query.Keys)
	for i := 0; i < len(rows) && p.asked == nil; i++ {
		if h := rows[i]; h.DueIn <= 0 && (h.Owner == number || !h.Living) {
			keys = append(keys, h.Key)
		}
	}
	return slices.DeleteFunc(keys, func(key string) bool { return !sibling.Orders(key) })
}

// withoutBlocked removes the rows that wait for a sibling, or for such a row. It returns a finding for each key that
// has no row left, or has had none, with the siblings whose turn it is.
func (p *queuePoll) withoutBlocked(rows []storage.Head) (free []storage.Head, blocked map[string]finding) {
	if p.siblings == nil {
		return rows, nil
	}
	blocked = map[string]finding{}
	for key := range p.asked {
		if next := p.nextSiblings(key); len(next) > 0 {
			blocked[key] = finding{what: behindSibling, next: next}
		}
	}
	p.rows = map[string][]storage.Head{}
	free = rows[:0]
	var previousKey string
	var waits bool
	for _, h := range rows {
		row := sibling.Row{Subscriber: p.lane.Subscriber, Key: h.Key, ID: h.ID, Seq: h.Seq}
		if p.asked != nil && slices.ContainsFunc(p.siblings[h.Key], func(other sibling.Row) bool { return other.Subscriber != row.Subscriber }) {
			p.rows[h.Key] = append(p.rows[h.Key], h)
		}
		isHead := h.Key != previousKey
		previousKey = h.Key
		waits = !isHead && waits || p.isBlocked(row)
		switch {
		case !waits:
			free = append(free, h)
			delete(blocked, h.Key)
		case isHead:
			blocked[h.Key] = finding{what: behindSibling, next: p.blockersAmong(blocked[h.Key].next, row)}
		}
	}
	return free, blocked
}

func (p *queuePoll) isBlocked(row sibling.Row) bool {
	return slices.ContainsFunc(p.siblings[row.Key], func(other sibling.Row) bool { return p.lane.Siblings.Blocks(other, row) })
}

// blockersAmong keeps the siblings for which a row waits. One with a later row would pass the request back.
func (p *queuePoll) blockersAmong(siblings []string, row sibling.Row) []string {
	return slices.DeleteFunc(siblings, func(name string) bool {
		return !slices.ContainsFunc(p.siblings[row.Key], func(other sibling.Row) bool {
			return other.Subscriber == name && p.lane.Siblings.Blocks(other, row)
		})
	})
}

// nextSiblings returns the siblings whose head of a key waits for no other sibling of this queue.
func (p *queuePoll) nextSiblings(key string) (next []string) {
	set := p.lane.Siblings
	for _, h := range p.siblings[key] {
		comesFirst := func(other sibling.Row) bool {
			return set.Are(p.lane.Subscriber, other.Subscriber) && set.Blocks(other, h)
		}
		if set.Are(p.lane.Subscriber, h.Subscriber) && !slices.ContainsFunc(p.siblings[key], comesFirst) {
			next = append(next, h.Subscriber)
		}
	}
	return next
}

// passToSiblings repeats a request in the queues of siblings; o.mu is held. A paused sibling may have no capacity
// for it, and a scan then finds the key.
func (o *Order) passToSiblings(group string, siblings []string, a request) {
	for _, name := range siblings {
		s := o.state(queueKey{group, name})
		if _, busy := s.busy[a.key]; !busy {
			s.requests.put(request{key: a.key, at: time.Now(), wait: a.wait, maxWait: a.maxWait, ends: a.ends, next: a.next, took: a.took, succeeded: a.succeeded})
		}
	}
}
