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

// unownedQueues returns the queues that may have rows without a live owner. Those that
// may also have owned rows get half of their capacity, so that neither kind starves.
func (n *NeedRetry) unownedQueues(capacity []storage.Lane, fromStart bool) (queues []storage.Lane) {
	for _, queue := range capacity {
		if !n.unowned[keyOf(queue)] {
			continue
		}
		if s := n.queue(keyOf(queue)); fromStart || !s.read {
			queue.Limit = (queue.Limit + s.turn) / 2
			s.turn = 1 - s.turn
		}
		if queue.Limit = min(queue.Limit, n.cfg.BatchSize); queue.Limit > 0 {
			queues = append(queues, queue)
		}
	}
	return queues
}

// takeUnowned takes over rows without a live owner, and deducts them from the capacity.
func (n *NeedRetry) takeUnowned(ctx context.Context, lease *engine.Lease, capacity []storage.Lane, fromStart bool) error {
	queues := n.unownedQueues(capacity, fromStart)
	if len(queues) == 0 {
		return nil
	}
	ctx, cancel := pollContext(ctx, lease)
	defer cancel()
	poll := n.cfg.Hand.Begin()
	defer poll.End()
	recs, err := lease.TakeOver(ctx, storage.Query{Lanes: queues, MaxBytes: n.cfg.MaxBytes, Locked: n.cfg.Locked})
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
	for _, queue := range queues {
		more := cut || read[keyOf(queue)] >= queue.Limit
		n.unowned[keyOf(queue)] = more
		if n.cfg.Behind != nil {
			n.cfg.Behind(queue.Group, queue.Subscriber, more)
		}
	}
	for i, queue := range capacity {
		capacity[i].Limit -= used[keyOf(queue)]
	}
	n.cfg.Taker.Admit(lease, admitted)
	return nil
}
