package engine

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// Begin is the last step before an attempt for rows of one lease. It returns those that must not
// start, which the caller releases: an operator has withdrawn them or may have changed them, or they are no longer owned.
//
// It claims the rows that were recovered from a crash, so that the next crash counts against
// them. The caller must therefore have nothing else to wait for, such as a worker or a permit.
func (e *Executor) Begin(ctx context.Context, rs ...*Row) (refused []*Row) {
	ended := func() bool {
		return ctx.Err() != nil || rs[0].Lease.Over() || slices.ContainsFunc(rs, (*Row).isOutdated)
	}
	if r := rs[0]; r.claim == alone && e.limited(r) && !e.awaitTrial(ctx, r) {
		return rs
	}
	if !ended() {
		refused = e.withdrawn(ctx, rs)
	}
	if len(refused) == 0 && slices.ContainsFunc(rs, (*Row).recovered) && !ended() {
		marked := e.gate.markClaimed(rs)
		refused = e.claimRecovered(ctx, marked)
		if e.Draining() { // Drain may have come before the write
			e.gate.markClaimed(marked)
			e.gate.release()
		}
	}
	if ended() {
		return rs
	}
	return refused
}

func (r *Row) recovered() bool { return r.slot != nil }

func (e *Executor) limited(r *Row) bool {
	return e.cfg.Limited != nil && !r.failed() && e.cfg.Limited(r.Record)
}

// awaitTrial waits until the row's subscription has the turn and no other row that has seen several
// crashes runs. It reports whether r may start.
func (e *Executor) awaitTrial(ctx context.Context, r *Row) bool {
	for wake := make(chan struct{}, 1); !e.Draining() && !r.Lease.renewer.trial.begin(r, e.cfg.Probation, wake); {
		select {
		case <-wake:
		case <-ctx.Done():
			return false
		}
	}
	return !e.Draining()
}

// claimRecovered refuses all rows after an error. The write may have happened, but releasing them
// undoes it, so that a database error does not count as a crash.
func (e *Executor) claimRecovered(ctx context.Context, rs []*Row) (refused []*Row) {
	if len(rs) == 0 {
		return nil
	}
	claimed, err := e.claim(ctx, rs)
	if err != nil {
		return rs
	}
	for _, r := range rs {
		if rec := claimed[r.ID]; rec == nil || rec.Final && (!r.Final || rec.Withdrawn()) {
			refused = append(refused, r)
		} else {
			r.Status = rec.Status
			r.Takeovers = rec.Takeovers
		}
	}
	return refused
}

// claim records the start of rows of one lease, and returns those that are still owned.
func (e *Executor) claim(ctx context.Context, rs []*Row) (map[storage.ID]*storage.Record, error) {
	recs := make([]*storage.Record, len(rs))
	for i, r := range rs {
		recs[i] = r.Record
	}
	wctx, cancel := context.WithTimeout(ctx, recordTimeout)
	renewer := rs[0].Lease.renewer
	stage := renewer.Stage("claiming delayed or recovered messages in")
	stage.Begin()
	claimed, err := rs[0].Lease.Claim(wctx, recs...)
	stage.End(err, renewer.Lease()/3)
	cancel()
	if err != nil && ctx.Err() == nil {
		stage.Warn(ctx, err)
		backoff.Sleep(ctx, 100*time.Millisecond)
	}
	byID := make(map[storage.ID]*storage.Record, len(claimed))
	for _, rec := range claimed {
		byID[rec.ID] = rec
	}
	return byID, err
}

// Unclaim undoes Begin's claims of rows that stay in flight but have to wait, so that a crash during
// the wait does not count against them. If the write fails, they stay claimed.
func (e *Executor) Unclaim(ctx context.Context, rs ...*Row) {
	var claimed []*Row
	var outcomes []storage.Outcome
	for _, r := range rs {
		if e.gate.unclaim(r) {
			claimed = append(claimed, r)
			outcomes = append(outcomes, storage.Outcome{ID: r.ID, Kind: storage.Release, Claimed: true})
		}
	}
	if len(claimed) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if _, err := claimed[0].Lease.Settle(ctx, outcomes...); err != nil {
		e.gate.markClaimed(claimed)
		return
	}
	for _, r := range claimed {
		r.Lease.renewer.trial.end(r)
	}
}

// UnclaimAfter calls Unclaim for the rows that have seen several crashes, unless stop is called
// within the wait. The caller must call stop before it completes the rows.
func (e *Executor) UnclaimAfter(ctx context.Context, wait time.Duration, rs []*Row) (stop func()) {
	var isolated []*Row
	for _, r := range rs {
		if r.claim == alone {
			isolated = append(isolated, r)
		}
	}
	if len(isolated) == 0 {
		return func() {}
	}
	done := make(chan struct{})
	timer := time.AfterFunc(wait, func() {
		defer close(done)
		e.Unclaim(ctx, isolated...)
	})
	return func() {
		if !timer.Stop() {
			<-done
		}
	}
}
