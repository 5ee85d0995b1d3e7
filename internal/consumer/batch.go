package consumer

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// maxBatchConflicts is how often a batch is repeated whole after a conflict, before it is split.
const maxBatchConflicts = 3

// batch is the rows that one worker has taken for a batch handler, in the order of each key. It
// narrows a failure down to single rows, which then run as those of any other handler.
type batch struct {
	rt         *route
	next, work context.Context //nolint:containedctx // those of the worker
	open       map[*engine.Row]bool
	blocked    map[string]bool // ordering keys with a row that has not succeeded
}

// runBatch handles rows and the runs behind them.
func (rt *route) runBatch(next, work context.Context, heads []*engine.Row) {
	var rows []*engine.Row
	for _, head := range heads {
		rows = append(rows, head.Run()...)
	}
	b := &batch{rt: rt, next: next, work: work, open: make(map[*engine.Row]bool, len(rows)), blocked: map[string]bool{}}
	for _, r := range rows {
		b.open[r] = true
	}
	defer func() { // also after runtime.Goexit
		for r := range b.open {
			rt.group.c.executor.Release(r)
		}
	}()
	b.run(rows) //nolint:contextcheck // b has the contexts
}

// run gives each row an outcome, or leaves it open.
func (b *batch) run(rows []*engine.Row) {
	rows = slices.DeleteFunc(slices.Clone(rows), func(r *engine.Row) bool { return b.blocked[r.Key] })
	if len(rows) == 1 {
		delete(b.open, rows[0])
		if !b.rt.run(b.next, b.work, rows[0]) {
			b.block(rows[0])
		}
		return
	}
	for wait, conflicts := backoff.ForConflicts(), 0; len(rows) > 0; conflicts++ {
		parts, conflict := b.attempt(rows)
		if conflict && conflicts < maxBatchConflicts && wait.Sleep(b.next) {
			continue
		}
		for _, part := range parts {
			if b.next.Err() == nil {
				b.run(part)
			}
		}
		return
	}
}

// block keeps later rows with the keys of these from running.
func (b *batch) block(rows ...*engine.Row) {
	for _, r := range rows {
		b.blocked[r.Key] = r.Key != ""
	}
}

// attempt calls the handler once. It returns the rows that are to run again, in smaller parts.
func (b *batch) attempt(rows []*engine.Row) (parts [][]*engine.Row, conflict bool) {
	a := b.rt.beginAttempt(b.next, b.work, rows...)
	if a == nil {
		b.block(rows...)
		return nil, false
	}
	defer a.end()
	call, returned := b.rt.newBatchCall(a.inbox, rows), make(chan struct{})
	go func() { // so that runtime.Goexit is an error like any other
		defer close(returned)
		call.run(storage.ContextWithTx(a.ctx, a.inbox.get))
	}()
	<-returned
	tx, failed := a.inbox.end()
	tainted, err := call.verdict()
	if tx != nil && (err != nil || tainted) {
		_ = tx.Rollback() // the handler's error is the one that counts
	} else if tx != nil {
		err = b.commit(a, tx, call)
	}
	switch {
	case err == nil && !tainted && (failed == nil || call.firstError() == nil):
		b.record(a, call, tx != nil)
	case a.interrupted(rows[0]):
		b.block(rows...)
	case failed != nil && !blocksItself(rows[0], failed):
		b.postpone(rows, func(r *engine.Row) { a.recordNoTx(r, failed) })
	case IsSnooze(err):
		b.postpone(rows, func(r *engine.Row) { a.recordOutcome(b.rt.running, r, err) })
	case err == nil && tainted:
		return call.aroundFailures(), false
	default:
		if conflict = b.rt.isConflict(err, tx != nil); !conflict {
			b.rt.group.c.cfg.Log.Warn(a.ctx, "batch failed, trying smaller ones", b.rt.logKey(), slog.String("group", rows[0].Group),
				slog.String("subscriber", rows[0].Subscriber), slog.Int("messages", len(rows)), slog.Any("err", errors.Join(err, failed)))
		}
		parts = [][]*engine.Row{rows[:len(rows)/2], rows[len(rows)/2:]}
	}
	return parts, conflict
}

// commit commits the handler's writes together with the successes.
func (b *batch) commit(a *attempt, tx storage.Tx, call *batchCall) error {
	var outcomes []storage.Outcome
	for i := range call.members {
		if m := &call.members[i]; m.err == nil && !m.repeat {
			outcomes = append(outcomes, b.rt.success(m.row))
		}
	}
	settler := b.rt.group.c.cfg.Storage.(storage.BatchSettler) // the subscription has checked that
	return a.commit(tx, settler.SettleBatch(a.ctx, tx, call.members[0].row.Lease.Member, outcomes))
}

// record completes the rows of a call whose results stand. Successes go first, because a
// failed row may be retried at once.
func (b *batch) record(a *attempt, call *batchCall, committed bool) {
	var succeeded []*engine.Row
	var failed []*member
	for i := range call.members {
		switch m := &call.members[i]; {
		case m.repeat:
			b.block(m.row)
		case m.err != nil:
			b.block(m.row)
			delete(b.open, m.row)
			failed = append(failed, m)
		default:
			delete(b.open, m.row)
			succeeded = append(succeeded, m.row)
		}
	}
	if len(succeeded) > 0 {
		a.succeeded(committed, succeeded...)
	}
	for _, m := range failed {
		a.recordOutcome(b.rt.running, m.row, m.err)
	}
}

// postpone records an outcome for the first row of each key.
func (b *batch) postpone(rows []*engine.Row, record func(*engine.Row)) {
	for _, r := range rows {
		if !b.blocked[r.Key] {
			b.block(r)
			delete(b.open, r)
			record(r)
		}
	}
}

// verdict returns whether the transaction may hold writes for a failed message, and an error
// that belongs to no message. It marks the messages behind a failed one to be repeated.
func (c *batchCall) verdict() (tainted bool, err error) {
	if c.split.Load() {
		return true, nil
	}
	clear(c.failed)
	for i := range c.members {
		m := &c.members[i]
		if errors.Is(m.err, errGoexit) {
			return false, errGoexit
		}
		if m.err != nil && !c.rt.Joins && c.ctx.Err() != nil { // the others may have used up its time
			return false, context.Cause(c.ctx)
		}
		tainted, m.repeat = tainted || m.tainted, m.repeat || c.failed[m.row.Key]
		c.failed[m.row.Key] = m.row.Key != "" && (m.repeat || m.err != nil)
	}
	return tainted, c.err
}

// aroundFailures divides the rows after a rollback: those that can run together, each failed one
// alone, and those that wait behind the failed ones. A failure may have been the effect of
// another, as in an aborted transaction, so it counts only if it happens again.
func (c *batchCall) aroundFailures() [][]*engine.Row {
	parts, behind, failed := [][]*engine.Row{nil}, []*engine.Row(nil), map[string]bool{}
	for i := range c.members {
		switch m := &c.members[i]; {
		case c.split.Load():
			parts = append(parts, []*engine.Row{m.row})
		case failed[m.row.Key]:
			behind = append(behind, m.row)
		case m.tainted || m.err != nil && !m.repeat:
			parts, failed[m.row.Key] = append(parts, []*engine.Row{m.row}), m.row.Key != ""
		default:
			parts[0] = append(parts[0], m.row)
		}
	}
	return append(parts, behind)
}
