package attempt

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer/limit"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// Permit is the right to call a subscription's handler once, under all of its limits.
type Permit struct {
	granted bool
	ctx     context.Context //nolint:containedctx // replaces the worker's, and also ends if the permit lapses
	parts   []*limit.Permit
}

// Acquire waits for a permit, which is not granted if next or the lease ends first. The caller
// must release it in either case.
func (rt *Runner) Acquire(next, work context.Context, lease *engine.Lease) *Permit {
	p := &Permit{granted: true, ctx: work}
	if !rt.Limited() {
		return p
	}
	wait, cancel := context.WithCancel(next)
	defer cancel()
	defer context.AfterFunc(lease.Context(), cancel)()
	for _, l := range rt.Limiters {
		part := l.Acquire(wait, p.ctx)
		if p.granted = part != nil; !p.granted {
			break
		}
		p.ctx = part.Context()
		p.parts = append(p.parts, part)
	}
	return p
}

// maxStartWait bounds the wait for a rate within an attempt, whose transaction may be open.
const maxStartWait = 500 * time.Millisecond

// startHandler is called just before the application's function, with its context. After an
// error, the function must not be called.
func (a *attempt) startHandler(ctx context.Context, handler *Route) error {
	if handler.BeginsTx { // the checks below must come after the wait for it
		if _, err := storage.TxFromContext(ctx); err != nil {
			return err
		}
	}
	if err := a.recheck(); err != nil { //nolint:contextcheck // it ends with the attempt
		return err
	}
	// A message may have expired during the wait for its key, its middleware or the transaction. After the
	// attempt's first call, a refusal would repeat the effects of that call.
	if !a.called.Load() && slices.ContainsFunc(a.tasks[:a.started.Load()], func(t *task) bool { return a.rt.HasExpired(t.Row) }) {
		return a.refuse()
	}
	a.called.Store(true)
	return a.usePermit(ctx)
}

// usePermit counts the start. If the permit no longer allows one, it defers all messages of the
// attempt, and returns the error to pass on.
func (a *attempt) usePermit(ctx context.Context) error {
	if !a.rt.Limited() {
		return nil
	}
	wait := maxStartWait
	if deadline, ok := ctx.Deadline(); ok { // that of middleware cannot be postponed
		wait = min(wait, time.Until(deadline)/10)
	}
	defer a.inbox.clock.pause()()
	if !slices.ContainsFunc(a.permit.parts, func(p *limit.Permit) bool { return !p.Start(wait) }) {
		return nil
	}
	return a.refuse()
}

// refuse defers all messages of the attempt, and returns the error to pass on.
func (a *attempt) refuse() error {
	a.refused.Store(true)
	for i := range a.messages {
		a.messages[i].deferred.Store(true)
	}
	return errDeferred
}

// Release may be called repeatedly. Without a start, the permit is free for the next message.
func (p *Permit) Release() {
	for _, part := range p.parts {
		part.Release()
	}
}

// countDetachedCall uses up the permit if the attempt cannot see whether its handler is called.
func (a *attempt) countDetachedCall() {
	if a.permit != nil && a.rt.Detached.Load() && !a.refused.Load() {
		for _, part := range a.permit.parts {
			part.Count()
		}
	}
}
