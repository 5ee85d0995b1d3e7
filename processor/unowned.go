package processor

import (
	"context"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// ExpectUnowned reports that a queue has unowned rows, which are then taken as soon as
// it has capacity. It does not block.
func (n *NeedRetry) ExpectUnowned(group, subscriber string) {
	n.mu.Lock()
	n.announced[queueKey{group, subscriber}] = true
	n.mu.Unlock()
	signal(n.wake)
}

// noteAnnounced applies the calls of ExpectUnowned.
func (n *NeedRetry) noteAnnounced() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for key := range n.announced {
		n.unowned[key] = true
	}
	clear(n.announced)
}

// unownedLanes returns the queues that may have rows without a live owner. Those that
// may also have owned rows get half of their capacity, so that neither kind starves.
func (n *NeedRetry) unownedLanes(capacity []storage.Lane, fromStart bool) (lanes []storage.Lane) {
	for _, lane := range capacity {
		if !n.unowned[keyOf(lane)] {
			continue
		}
		if s := n.lane(keyOf(lane)); fromStart || !s.read {
			lane.Limit = (lane.Limit + s.turn) / 2
			s.turn = 1 - s.turn
		}
		if lane.Limit = min(lane.Limit, n.cfg.BatchSize); lane.Limit > 0 {
			lanes = append(lanes, lane)
		}
	}
	return lanes
}

// takeUnowned takes over rows without a live owner, and deducts them from the capacity.
func (n *NeedRetry) takeUnowned(ctx context.Context, t *engine.Lease, capacity []storage.Lane, fromStart bool) error {
	lanes := n.unownedLanes(capacity, fromStart)
	if len(lanes) == 0 {
		return nil
	}
	ctx, cancel := pollContext(ctx, t)
	defer cancel()
	poll := n.cfg.Hand.Begin()
	defer poll.End()
	recs, err := t.TakeOver(ctx, storage.Query{Lanes: lanes, MaxBytes: n.cfg.MaxBytes, Locked: n.cfg.Locked})
	if err != nil {
		return err
	}
	if n.cfg.TakenOver != nil && len(recs) > 0 {
		n.cfg.TakenOver(ctx, recs)
	}
	n.quiet = n.quiet && len(recs) == 0
	var admitted []*storage.Record
	read, used := map[queueKey]int{}, map[queueKey]int{}
	for _, rec := range recs {
		read[keyOfRow(rec)]++
		if poll.Take(rec.ID) {
			used[keyOfRow(rec)]++
			admitted = append(admitted, rec)
		} else {
			n.Kick() // still in flight from before it lost its owner
		}
	}
	cut := n.cut(recs)
	for _, lane := range lanes {
		more := cut || read[keyOf(lane)] >= lane.Limit
		n.unowned[keyOf(lane)] = more
		if n.cfg.Behind != nil {
			n.cfg.Behind(lane.Group, lane.Subscriber, more)
		}
	}
	for i, lane := range capacity {
		capacity[i].Limit -= used[keyOf(lane)]
	}
	n.cfg.Taker.Admit(t, admitted)
	return nil
}
