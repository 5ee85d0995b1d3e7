package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// attempt is one call of a handler for rows of the inbox, and the recording of its result.
type attempt struct {
	rt        *route
	ctx, work context.Context //nolint:containedctx // of the call, and of the worker
	cancel    context.CancelCauseFunc
	inbox     *inboxTx
	run       *Run
	release   func() // of its permits
}

// beginAttempt returns nil if the rows must not start.
func (rt *route) beginAttempt(next, work context.Context, rows ...*engine.Row) *attempt {
	r := rows[0]
	work, release, ok := rt.permit(next, work, rows)
	a := &attempt{rt: rt, work: work, release: release}
	if ok && !r.Lease.Over() && work.Err() == nil {
		a.run = rt.group.beginRun(r)
	}
	if a.run == nil {
		release()
		return nil
	}
	rt.running.Begin()
	var timeout *clock
	a.ctx, a.cancel, timeout = rt.context(work, r.Lease.Context())
	a.inbox = &inboxTx{slots: rt.group.c.slots, ctx: a.ctx, cancel: a.cancel, clock: timeout, level: rt.Isolation}
	return a
}

func (a *attempt) end() {
	a.inbox.over()
	a.cancel(nil)
	a.rt.running.Abort() // unless a result was recorded
	a.rt.group.endRun(a.run)
	a.release()
}

// interrupted reports a shutdown, or a lost lease or permit, after which a failure does not count.
func (a *attempt) interrupted(r *engine.Row) bool { return a.work.Err() != nil || r.Lease.Over() }

// finish ends the inbox transaction of a single row, and records the outcome.
func (a *attempt) finish(r *engine.Row, err error, mayRepeat bool) result {
	rt, stage := a.rt, a.rt.running
	tx, failed := a.inbox.end()
	switch {
	case err != nil && failed != nil && !a.interrupted(r) && !blocksItself(r, failed):
		a.recordNoTx(r, failed)
		return unfinished
	case tx != nil && err != nil:
		_ = tx.Rollback() // the handler's error is the one to record
	case tx != nil:
		stage, err = rt.committing, a.commit(tx, tx.Settle(a.ctx, r.Lease.Member, rt.success(r)))
		if errors.Is(err, storage.ErrLost) {
			rt.group.c.executor.LogUnrecorded(r)
			rt.group.c.executor.Done(r)
			return unfinished
		}
	}
	switch {
	case err == nil:
		a.succeeded(tx != nil, r)
		return finished
	case mayRepeat && rt.isConflict(err, tx != nil):
		return conflicted
	}
	a.recordOutcome(stage, r, err)
	return unfinished
}

// commit commits the handler's writes, given the result of recording the successes with them.
func (a *attempt) commit(tx storage.Tx, err error) error {
	if err == nil {
		err = tx.Commit()
	}
	if err == nil {
		return nil
	}
	_ = tx.Rollback()
	if cause := context.Cause(a.ctx); cause != nil {
		err = errors.Join(err, cause)
	}
	return fmt.Errorf("commit of the handler's transaction: %w", err)
}

func (rt *route) success(r *engine.Row) storage.Outcome {
	return storage.Outcome{ID: r.ID, Kind: storage.Succeed, After: rt.group.c.cfg.KeepDone}
}

// succeeded completes rows. Their success is stored unless it is committed already.
func (a *attempt) succeeded(committed bool, rows ...*engine.Row) {
	rt, c := a.rt, a.rt.group.c
	for _, r := range rows {
		r.Attempted(a.run.Since, nil)
	}
	rt.running.Record(nil, 0)
	if committed {
		rt.committing.Record(nil, 0)
		c.executor.Committed(c.cfg.KeepDone, rows...)
	} else {
		c.executor.Succeeded(c.cfg.KeepDone, rows...)
	}
}

// beginAgain is the wait after an attempt that got no inbox transaction.
const beginAgain = time.Second

// recordNoTx counts no attempt, because the database has failed, not the handler.
func (a *attempt) recordNoTx(r *engine.Row, failed error) {
	c := a.rt.group.c
	c.cfg.Log.Warn(a.ctx, "no inbox transaction, trying again", r.Group, slog.String("topic", r.Topic),
		slog.String("group", r.Group), slog.String("msg_id", r.MessageID), slog.Any("err", failed))
	a.rt.committing.Record(failed, beginAgain)
	r.Attempted(a.run.Since, failed)
	c.executor.Record(r, storage.Outcome{ID: r.ID, Kind: storage.Retry, After: beginAgain, Error: failed.Error()})
}

// recordOutcome stores the result of a handler that has not succeeded.
func (a *attempt) recordOutcome(stage *engine.Stage, r *engine.Row, err error) {
	rt := a.rt
	if a.interrupted(r) {
		rt.group.c.executor.Release(r)
		return
	}
	err = withCause(a.ctx, err)
	r.Attempted(a.run.Since, err)
	o := rt.outcome(r, err)
	if o.Kind == storage.Retry {
		stage.RecordRetry(r, err, o.After)
	} else if asControl(err) != nil {
		stage.Record(nil, 0) // the handler decided to snooze or reject the message
	}
	rt.attemptFailed(o)
	if o.Kind != storage.Postpone {
		rt.log(a.ctx, r, o.Kind == storage.Fail, err)
	}
	rt.group.c.executor.Record(r, o)
}
