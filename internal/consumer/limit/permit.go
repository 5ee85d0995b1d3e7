package limit

import (
	"context"
	"slices"
	"time"
)

// A rate applies twice: to the permits, and to the starts that follow them. A permit that is slow to
// start, because middleware waits for a lock, then neither stops the others nor causes a burst.

// maxLead is how long before its start a permit may count.
const maxLead = time.Second

// Permit is the right to call a handler once. It is safe for concurrent use.
type Permit struct {
	limiter *Limiter
	ctx     context.Context //nolint:containedctx // it is the lifetime
	cancel  context.CancelCauseFunc

	// The limiter's mutex guards these.
	released         bool
	granted, started time.Time // its entries in Limiter.grants and Limiter.starts, if it has a rate
}

// grant makes a permit. l.mu must be held.
func (l *Limiter) grant(work context.Context) *Permit {
	ctx, cancel := context.WithCancelCause(work)
	p := &Permit{limiter: l, ctx: ctx, cancel: cancel}
	if l.cfg.Interval > 0 {
		p.granted = time.Now()
		l.grants.add(p.granted)
		l.pending++
		return p
	}
	l.running++
	unwatch := context.AfterFunc(l.term.ctx, func() { cancel(errLapsed) })
	context.AfterFunc(ctx, func() { unwatch() })
	return p
}

// Context ends with the work context of Acquire, and when other instances may take over a
// permit of a concurrency limit.
func (p *Permit) Context() context.Context { return p.ctx }

// Start is called just before the handler, and may wait for up to maxWait. If it reports false, the handler
// must not be called on this permit. A repeated call counts no further start.
func (p *Permit) Start(maxWait time.Duration) bool {
	l := p.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cfg.Interval == 0 || !p.started.IsZero() {
		return p.ctx.Err() == nil
	}
	begun := time.Now()
	if !p.awaitStart(begun.Add(maxWait)) {
		return false
	}
	p.count()
	if l.grants.remove(p.granted) { // so that the next permit need not wait here too
		p.granted = p.started.Add(-min(begun.Sub(p.granted), maxLead))
		l.grants.add(p.granted)
	}
	return true
}

// awaitStart releases the limiter's mutex while it waits. The stored claim covers the grants that
// still count, even if this instance's part has shrunk since.
func (p *Permit) awaitStart(until time.Time) bool {
	l := p.limiter
	l.starting++
	defer func() {
		l.starting--
		l.notify()
	}()
	for now := time.Now(); !p.released && p.ctx.Err() == nil && l.valid(now); now = time.Now() {
		l.expire(now)
		most := max(l.allowed, len(l.grants))
		if len(l.starts) < most || most == 0 { // a new claim may need the caller's connection
			return most > 0
		}
		free := l.starts[len(l.starts)-most].Add(l.cfg.window())
		l.resume = free
		if free.After(until) {
			return false
		}
		l.mu.Unlock()
		time.Sleep(free.Sub(now))
		l.mu.Lock()
	}
	return false
}

// Count counts a start that has happened without Start.
func (p *Permit) Count() {
	p.limiter.mu.Lock()
	defer p.limiter.mu.Unlock()
	if p.limiter.cfg.Interval > 0 && p.started.IsZero() && !p.released {
		p.count()
	}
}

func (p *Permit) count() {
	p.started = time.Now()
	p.limiter.starts.add(p.started)
	p.limiter.pending--
}

// Release ends the permit, and may be repeated. Without a start, it has used nothing of a rate.
func (p *Permit) Release() {
	l := p.limiter
	p.cancel(nil)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case p.released:
	case l.cfg.Interval == 0:
		l.running--
	case p.started.IsZero():
		l.grants.remove(p.granted)
		l.pending--
	}
	p.released = true
	l.notify()
}

// times is a sorted list.
type times []time.Time

func (ts *times) add(t time.Time) {
	i, _ := slices.BinarySearchFunc(*ts, t, time.Time.Compare)
	*ts = slices.Insert(*ts, i, t)
}

func (ts *times) remove(t time.Time) bool {
	i, found := slices.BinarySearchFunc(*ts, t, time.Time.Compare)
	if found {
		*ts = slices.Delete(*ts, i, i+1)
	}
	return found
}

// expire removes the times up to and including last.
func (ts *times) expire(last time.Time) {
	for len(*ts) > 0 && !(*ts)[0].After(last) {
		*ts = (*ts)[1:]
	}
}
