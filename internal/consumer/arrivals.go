package consumer

import (
	"context"
	"slices"
	"sync"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/storage"
)

// repairMemory is the number of polled new rows after which a repair counts as over.
const repairMemory = 64

// arrivals remembers the new rows that this instance has left in the table, while they wait behind rows
// that an operator has retried, or behind an open breaker. It is safe for concurrent use.
type arrivals struct {
	mu       sync.Mutex
	rows     []storage.TenantRow
	requeued int // by how many such rows outnumber new ones in the recent polls
}

// polled is called for each row that an ordinary poll has found.
func (a *arrivals) polled(rec *storage.Record) {
	if rec.Status != storage.Scheduled {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if rec.Rescheduled {
		a.requeued = min(a.requeued+1, repairMemory)
	} else {
		a.requeued = max(a.requeued-1, 0)
	}
}

// repairing reports whether the ordinary polls are working through a bulk retry.
func (a *arrivals) repairing() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.requeued > 0
}

func (a *arrivals) count() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.rows)
}

// add appends rows, and forgets the oldest ones beyond the limit.
func (a *arrivals) add(limit int, rows ...storage.TenantRow) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.rows = append(a.rows, rows...)
	a.rows = a.rows[max(0, len(a.rows)-limit):]
}

func (a *arrivals) clear() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.rows = nil
}

// take removes up to n rows from one end. The row that exceeds maxBytes is the last.
func (a *arrivals) take(n, maxBytes int, newest bool) (rows []storage.TenantRow) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for len(rows) < n && len(a.rows) > 0 && maxBytes >= 0 {
		if newest {
			last := len(a.rows) - 1
			rows = append(rows, a.rows[last])
			a.rows = a.rows[:last]
		} else {
			rows = append(rows, a.rows[0])
			a.rows = a.rows[1:]
		}
		maxBytes -= rows[len(rows)-1].Bytes
	}
	return rows
}

// arrived is called for a new row that waits in the table.
func (rt *route) arrived(rec *storage.Record) {
	c := rt.group.c
	remember := rec.Version == c.cfg.Version && (rt.arrivals.repairing() || rt.breaker.IsOpen())
	if remember {
		rt.arrivals.add(c.maxArrivals(), storage.TenantRow{ID: rec.ID, Key: rec.Key, Bytes: int(engine.Size(rec))})
	}
	if remember || c.cfg.TenantHeader != "" {
		notify.Signal(rt.turns.wake)
	}
}

// maxArrivals allows for one insert beyond the backlog's limit.
func (c *Consumer) maxArrivals() int { return min(c.sharing.MaxBacklog, 200_000) + maxRows }

// pollArrivals fetches remembered rows. An open breaker probes with the newest, because the
// older ones may all be bad.
func (p *turnPoller) pollArrivals(ctx context.Context, lease *engine.Lease) (more bool, err error) {
	rt := p.rt
	c := p.rt.group.c
	open := p.rt.breaker.IsOpen()
	if !open && !rt.arrivals.repairing() {
		rt.arrivals.clear()
	}
	rows := rt.arrivals.take(rt.freeTurns(), int(c.insertBytes()), open)
	if len(rows) == 0 {
		return false, nil
	}
	poll := c.executor.InFlight.Begin()
	defer poll.End()
	started, active, err := p.fetch(ctx, lease, rows, func(rec *storage.Record) bool {
		return rec.Status == storage.Scheduled && !rec.Rescheduled && poll.Take(rec.ID) // after an attempt, it may not be due
	})
	taken := len(rows)
	rows = slices.DeleteFunc(rows, func(r storage.TenantRow) bool { return started[r.ID] || err == nil && !active[r.Key] })
	rt.arrivals.add(c.maxArrivals(), rows...)
	return len(rows) < taken, err
}
