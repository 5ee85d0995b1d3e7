package limit

import (
	"context"
	"time"
)

// Permit is the right to call a handler once. It is safe for concurrent use.
type Permit struct {
	limiter *Limiter
	ctx     context.Context //nolint:containedctx // it is the lifetime
	cancel  context.CancelCauseFunc
	unwatch func() bool // after that, ctx outlasts the limiter's term
	held    bool        // it counts in Limiter.running, whose mutex guards it
}

// Context ends with the work context of Acquire, and when other instances may take the permit.
func (p *Permit) Context() context.Context { return p.ctx }

// Start is called with the handler. A rate counts one start from then on, and no longer ends Context.
func (p *Permit) Start() {
	if p.limiter.cfg.Interval > 0 {
		p.free(true)
	}
}

// Release ends the permit. Without a Start, it has used nothing of a rate.
func (p *Permit) Release() {
	p.free(false)
	p.cancel(nil)
}

func (p *Permit) free(started bool) {
	l := p.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	if !p.held {
		return
	}
	p.unwatch()
	p.held = false
	if l.running--; started {
		l.starts = append(l.starts, time.Now())
	}
	l.notify()
}
