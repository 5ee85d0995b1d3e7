package consumer

import (
	"context"
	"log/slog"
	"math"
	"math/rand/v2"
	"time"

	"github.com/capbus/gocap/internal/circuit"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// passOn is the Note of a row that has failed under an open breaker. It becomes unowned, because the
// fault may be this instance's alone.
type passOn struct{}

func (rt *route) hasRules() bool { return rt.Breaker != nil || rt.TenantConcurrency > 0 }

// mayStart implements engine.Rules.
func (rt *route) mayStart(tenant string, running int) bool {
	return rt.belowTenantLimit(running) && rt.breaker.Allows(tenant)
}

func (rt *route) belowTenantLimit(running int) bool {
	return rt.TenantConcurrency == 0 || running < rt.TenantConcurrency
}

// takeProbe implements engine.Rules.Alone. It leaves the probe in the row's Note, for its job.
func (rt *route) takeProbe(r *engine.Row) bool {
	p := rt.breaker.TakeProbe(r.Tenant)
	if p != nil {
		r.Note = p
	}
	return p != nil
}

// returnProbe is called at the end of a job.
func (j *job) returnProbe() {
	if j.probe != nil {
		j.rt.breaker.Return(j.probe)
	}
}

// noteSuccess ignores an attempt that has not called the handler, such as that of a duplicate.
func (a *attempt) noteSuccess(r *engine.Row) {
	rt := a.rt
	if !a.called.Load() && !rt.Detached.Load() {
		return
	}
	rt.failures.reset()
	if rt.breaker != nil && rt.breaker.Succeeded(circuit.Message{ID: r.ID, Tenant: r.Tenant}, a.job.begun) {
		rt.breakerClosed(a.ctx)
	}
}

// noteFailure returns the outcome to record, which is o unless the breaker does not count the attempt.
func (a *attempt) noteFailure(ctx context.Context, r *engine.Row, err error, o storage.Outcome) storage.Outcome {
	rt, how := a.rt, asControl(err)
	if how != nil && how.verb != retryAfter {
		return o
	}
	if rt.failures.add(r.ID, err); rt.breaker == nil {
		return o
	}
	counts, opened := rt.breaker.Failed(circuit.Message{ID: r.ID, Tenant: r.Tenant}, o.Kind == storage.Fail)
	counts, a.job.probe = counts && a.job.probe == nil, nil
	if opened {
		rt.breakerOpened(ctx, r.Lease, err)
	}
	if counts {
		return o
	}
	policy, wait := rt.Policy, time.Duration(-1)
	if policy.Count, policy.Immediate = math.MaxInt, 0; how != nil {
		wait = how.wait
	}
	o = policy.Failed(r.Record, err.Error(), false, wait)
	o.Attempt, o.After = 0, max(o.After, rt.Breaker.Interval)
	if rt.breaker.IsOpen() && r.Version == rt.group.c.cfg.Version && rt.group.c.shares(r.Lease) {
		// Without jitter, this instance's poll could be the first to find the row every time.
		r.Note, o.After = passOn{}, max(o.After, o.After+rand.N(min(o.After, time.Second))) //nolint:gosec // jitter
	}
	return o
}

func (rt *route) breakerOpened(ctx context.Context, lease *engine.Lease, err error) {
	c := rt.group.c
	c.cfg.Log.Warn(ctx, "circuit breaker opened; messages wait until a probe succeeds", rt.logKey(),
		slog.String("group", rt.Group), slog.String("subscriber", rt.Name), slog.Any("err", err))
	if c.shares(lease) {
		signal(rt.group.holding)
		signal(rt.turns.wake)
		return
	}
	for _, r := range rt.pool.queue.Trim(rt, lease, math.MaxInt) { // in memory, they would fill the group's window
		c.executor.Release(r)
	}
}

func (rt *route) breakerClosed(ctx context.Context) {
	c := rt.group.c
	c.cfg.Log.Log.LogAttrs(ctx, slog.LevelInfo, "circuit breaker closed", slog.String("group", rt.Group), slog.String("subscriber", rt.Name))
	rt.pool.queue.Wake()
	c.capacityFreed()
	c.later(0, true)
}
