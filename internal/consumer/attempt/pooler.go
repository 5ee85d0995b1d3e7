package attempt

import (
	"context"
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
)

// These periods are numbers of leases.
const (
	// repeatWithin is the time in which a second lease must expire for a pooler to be suspected.
	repeatWithin = 20
	// raiseAfter is the least time between a change of the limit and its next increase.
	raiseAfter = 8
)

// poolerLimit limits the inbox transactions of an instance whose heartbeats have waited behind them.
//
// A pooler such as PgBouncer has no connection for a heartbeat while transactions use all of them. The lease then
// expires, which cancels those transactions, and their repeats do the same. A single expiry sets no limit, because
// an outage looks alike. The zero value has no limit.
type poolerLimit struct {
	mu      sync.Mutex
	limit   int // 0 if there is none
	entered int // transactions that are open or about to begin
	open    int
	waiting int
	peak    int           // the most transactions that were wanted when a lease expired
	freed   chan struct{} // closed when a waiter may enter; nil if nobody waits

	lost    int64 // the owner ID of the lease that has expired last
	lostAt  time.Time
	changed time.Time // when the limit last changed
}

// enter waits until a transaction may begin, and reports false if ctx ends first.
func (p *poolerLimit) enter(ctx context.Context) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.limit > 0 && p.entered >= p.limit && ctx.Err() == nil {
		if p.freed == nil {
			p.freed = make(chan struct{})
		}
		freed := p.freed
		p.waiting++
		p.mu.Unlock()
		select {
		case <-freed:
		case <-ctx.Done():
		}
		p.mu.Lock()
		p.waiting--
	}
	if ctx.Err() != nil {
		return false
	}
	p.entered++
	return true
}

// opened is called after enter if the transaction has begun.
func (p *poolerLimit) opened() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open++
}

// txEnd describes how a transaction, or the wait for it, has ended.
type txEnd struct {
	wasOpen  bool
	lease    int64 // its owner ID
	duration time.Duration
	starved  bool // the lease has expired while its heartbeats got no reply, and there may be a pooler
}

// leave undoes enter and opened, and adjusts the limit.
func (p *poolerLimit) leave(end txEnd) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case end.starved && end.lease != p.lost:
		p.lower(end)
	case !end.starved && end.wasOpen && p.limit > 0 && time.Since(p.changed) >= raiseAfter*end.duration:
		p.raise() // only at the end of a transaction, so that long ones can finish between two expiries
	}
	p.entered--
	if end.wasOpen {
		p.open--
	}
	if p.freed != nil {
		close(p.freed)
		p.freed = nil
	}
}

func (p *poolerLimit) lower(end txEnd) {
	repeated := p.limit > 0 || p.lost != 0 && time.Since(p.lostAt) < repeatWithin*end.duration
	p.lost = end.lease
	p.lostAt = time.Now()
	if repeated && p.open > 0 {
		p.limit = max(1, p.open/2)
		p.peak = max(p.peak, p.entered+p.waiting)
		p.changed = p.lostAt
	}
}

func raised(limit int) int { return limit + max(1, limit/4) }

// remaining returns how long the limit lasts at least, if no further lease expires.
func (p *poolerLimit) remaining(lease time.Duration) time.Duration {
	step := raiseAfter * lease
	left := max(0, step-time.Since(p.changed))
	for limit := raised(p.limit); limit <= p.peak; limit = raised(limit) {
		left += step
	}
	return left
}

func (p *poolerLimit) raise() {
	p.limit = raised(p.limit)
	p.changed = time.Now()
	if p.limit > p.peak {
		p.limit = 0
		p.peak = 0
	}
}

// begin waits until the poolerLimit allows another transaction, and then begins one.
func (x *inboxTx) begin(ctx context.Context) (storage.Tx, error) {
	if !x.slots.pooler.enter(ctx) {
		return nil, context.Cause(ctx)
	}
	tx, err := x.slots.begin(ctx)
	if err != nil {
		x.leavePooler(false)
		return nil, err
	}
	x.slots.pooler.opened()
	return tx, nil
}

func (x *inboxTx) leavePooler(wasOpen bool) {
	x.slots.pooler.leave(txEnd{wasOpen: wasOpen, lease: x.lease.Number(), duration: x.lease.Duration(), starved: x.lease.Starved() && x.slots.server.MayHavePooler()})
}

// PoolerLimit returns how many transactions may be open since heartbeats have waited behind them, how many
// the handlers wanted then, and how long there will be a limit. The limit is 0 if there is none, or if no handler
// is waiting and it is no longer recent.
func (p *TxSlots) PoolerLimit(lease time.Duration) (limit, wanted int, remaining time.Duration) {
	l := &p.pooler
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.waiting == 0 && time.Since(l.lostAt) >= repeatWithin*lease {
		return 0, 0, 0
	}
	return l.limit, l.peak, l.remaining(lease)
}
