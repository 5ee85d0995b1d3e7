package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"time"

	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/safeerr"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// work runs handlers with the context work until next ends. If one calls
// runtime.Goexit, again starts a replacement goroutine.
func (g *group) work(next, work context.Context, again func()) {
	whole := false
	defer func() {
		if !whole {
			again()
		}
	}()
	for g.workOnce(next, work) {
	}
	whole = true
}

func (g *group) workOnce(next, work context.Context) bool {
	rt, rs, ok := g.queue.Next(next, 1)
	if !ok {
		return false
	}
	begun := time.Now()
	defer func() {
		g.queue.Done(rt)
		rt.duration.add(time.Since(begun))
		g.c.capacityFreed()
	}()
	rt.run(next, work, rs[0])
	return true
}

// maxConflicts bounds how often one attempt is repeated after a conflict, which takes about 17 s.
const maxConflicts = 30

// run makes one attempt and records its outcome. A worker that waits after a conflict takes no
// other message, which lowers the contention.
func (rt *route) run(next, work context.Context, r *engine.Row) {
	if d, ok := r.Note.(*direct); ok {
		rt.runDirect(work, r, d)
		return
	}
	wait := backoff.Backoff{Min: 2 * time.Millisecond, Max: time.Second}
	for conflicts := 0; rt.runOnce(work, r, conflicts < maxConflicts); conflicts++ {
		if !wait.Sleep(next) {
			rt.group.c.executor.Release(r)
			return
		}
	}
}

// runOnce calls the handler. It records the outcome, unless it reports that a conflict is to
// be repeated.
func (rt *route) runOnce(work context.Context, r *engine.Row, mayRepeat bool) (repeat bool) {
	executor := rt.group.c.executor
	if r.Lease.Over() {
		executor.Release(r)
		return false
	}
	run := rt.group.beginRun(r)
	if run == nil {
		executor.Release(r)
		return false
	}
	defer rt.group.endRun(run)
	rt.running.Begin()
	defer rt.running.Abort() // finish records the result
	ctx, cancel, limit := rt.context(work, r.Lease.Context())
	defer cancel(nil)
	m, damaged := decodeMessage(r.Record)
	if damaged != nil { // the body may be damaged too
		rt.recordOutcome(ctx, work, rt.running, r, Reject(damaged))
		return false
	}
	inbox := &inboxTx{slots: rt.group.c.slots, ctx: ctx, cancel: cancel, clock: limit, level: rt.Isolation}
	hctx, done := rt.handling(storage.ContextWithTx(ctx, inbox.get), r, m)
	err := errGoexit
	defer func() {
		done(err)
		repeat = rt.finish(ctx, work, r, inbox, err, mayRepeat)
	}()
	err = rt.call(hctx, m)
	return false
}

// handling builds a handler's context and calls the trace hook. done receives the
// handler's result.
func (rt *route) handling(ctx context.Context, r *engine.Row, m *transport.Message) (hctx context.Context, done func(err error)) {
	info := Info{Message: m, Group: r.Group, Subscriber: r.Subscriber, Attempt: r.Retries + 1}
	ctx = rt.withReply(contextWithInfo(ctx, info), r, m)
	if f := rt.group.c.cfg.Context; f != nil {
		ctx = f(ctx)
	}
	return rt.group.c.cfg.Trace.handle(ctx, rt.group.c.cfg.Log, info)
}

var errGoexit = errors.New("handler ended its goroutine (runtime.Goexit)")

// beginAgain is the wait after an attempt that got no inbox transaction.
const beginAgain = time.Second

// finish ends the inbox transaction, and completes runOnce.
func (rt *route) finish(ctx, work context.Context, r *engine.Row, inbox *inboxTx, err error, mayRepeat bool) (repeat bool) {
	executor := rt.group.c.executor
	tx, failed := inbox.end()
	defer inbox.over()
	if err != nil && failed != nil && work.Err() == nil && !r.Lease.Over() && !blocksItself(r, failed) {
		// The database failed, not the handler, so no attempt is counted.
		rt.group.c.cfg.Log.Warn(ctx, "no inbox transaction, trying again", r.Group, slog.String("topic", r.Topic),
			slog.String("group", r.Group), slog.String("msg_id", r.MessageID), slog.Any("err", failed))
		rt.committing.Record(failed, beginAgain)
		executor.Record(r, storage.Outcome{ID: r.ID, Kind: storage.Retry, After: beginAgain, Error: failed.Error()})
		return false
	}
	stage := rt.running
	if tx != nil && err == nil {
		o := storage.Outcome{ID: r.ID, Kind: storage.Succeed, After: rt.group.c.cfg.KeepDone}
		err = rt.commit(ctx, tx, r, o)
		if err == nil {
			rt.running.Record(nil, 0)
			rt.committing.Record(nil, 0)
			executor.Committed(r, o)
			return false
		}
		if errors.Is(err, storage.ErrLost) {
			executor.LogUnrecorded(r)
			executor.Done(r)
			return false
		}
		stage = rt.committing
	} else if tx != nil {
		_ = tx.Rollback() // the handler's error is the one to record
	}
	if mayRepeat && rt.isConflict(err, tx != nil) {
		return true
	}
	rt.recordOutcome(ctx, work, stage, r, err)
	return false
}

// isConflict reports whether a run has failed only because of a concurrent transaction. A
// handler's own decision, such as Reject, has precedence.
func (rt *route) isConflict(err error, inTx bool) bool {
	if err == nil || asControl(err) != nil {
		return false
	}
	isolator, ok := rt.group.c.cfg.Storage.(storage.Isolator)
	return errors.Is(err, storage.ErrConflict) || ok && inTx && isolator.IsConflict(err)
}

// context returns the context of one attempt, which ends with work, the lease or the
// timeout.
func (rt *route) context(work, lease context.Context) (context.Context, context.CancelCauseFunc, *clock) {
	ctx, cancel := context.WithCancelCause(work)
	stop := context.AfterFunc(lease, func() { cancel(context.Cause(lease)) })
	c := newClock(rt.Timeout, func() {
		cancel(fmt.Errorf("handler took longer than %s: %w", rt.Timeout, context.DeadlineExceeded))
	})
	return ctx, func(cause error) {
		stop()
		c.stop()
		cancel(cause)
	}, c
}

// call runs the handler and publishes its reply. A panic is a failed attempt.
func (rt *route) call(ctx context.Context, m *transport.Message) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("handler panicked: %v", p)
			rt.group.c.cfg.Log.Error(ctx, "handler panicked", rt.logKey(), slog.String("topic", m.Topic),
				slog.String("group", rt.group.name), slog.String("msg_id", m.ID), slog.Any("panic", p), slog.String("stack", string(debug.Stack())))
		}
	}()
	if err = rt.Handle(ctx, m); err == nil {
		err = rt.reply(ctx)
	}
	return sane(err)
}

// sane replaces an error whose methods panic, keeping Reject, RetryAfter or Snooze.
func sane(err error) error {
	whole, safe := safeerr.Error(err)
	if whole {
		return safe
	}
	if how := controlIn(err); how != nil {
		return &control{verb: how.verb, wait: how.wait, err: safe, undecodable: how.undecodable}
	}
	return safe
}

// controlIn is asControl for an error that may panic.
func controlIn(err error) (c *control) {
	defer func() {
		if recover() != nil {
			c = nil
		}
	}()
	return asControl(err)
}

// commit commits the handler's writes together with the row's success.
func (rt *route) commit(ctx context.Context, tx storage.Tx, r *engine.Row, o storage.Outcome) error {
	err := tx.Settle(ctx, r.Lease.Member, o)
	if err == nil {
		err = tx.Commit()
	}
	if err == nil {
		return nil
	}
	_ = tx.Rollback()
	if cause := context.Cause(ctx); cause != nil {
		err = errors.Join(err, cause)
	}
	return fmt.Errorf("commit of the handler's transaction: %w", err)
}

// recordOutcome stores the result of an attempt. A failure during a shutdown or after
// losing the lease is not counted.
func (rt *route) recordOutcome(ctx, work context.Context, stage *engine.Stage, r *engine.Row, err error) {
	c := rt.group.c
	if err == nil {
		stage.Record(nil, 0)
		c.executor.Record(r, storage.Outcome{ID: r.ID, Kind: storage.Succeed, After: c.cfg.KeepDone})
		return
	}
	if work.Err() != nil || r.Lease.Over() {
		c.executor.Release(r)
		return
	}
	err = withCause(ctx, err)
	o := rt.outcome(r, err)
	if o.Kind == storage.Retry {
		stage.Record(err, o.After)
	} else if asControl(err) != nil {
		stage.Record(nil, 0) // the handler decided to snooze or reject the message
	}
	rt.attemptFailed(o)
	if o.Kind != storage.Postpone {
		rt.log(ctx, r, o.Kind == storage.Fail, err)
	}
	c.executor.Record(r, o)
}

// withCause names the limit that ended the context.
func withCause(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil && errors.Is(err, ctx.Err()) && !errors.Is(err, cause) {
		return fmt.Errorf("%w (%w)", err, cause)
	}
	return err
}

// decodeAgain is the wait before an undecodable body is tried again.
const decodeAgain = 10 * time.Second

func (rt *route) outcome(r *engine.Row, err error) storage.Outcome {
	how := asControl(err)
	switch left := rt.group.c.cfg.RetryUndecodableFor - r.Age; {
	case how == nil:
		return rt.Policy.Failed(r.Record, err.Error(), false, -1)
	case how.undecodable && left > 0:
		return storage.Outcome{ID: r.ID, Kind: storage.Retry, After: min(left, decodeAgain), Error: err.Error()}
	case how.verb == reject:
		return rt.Policy.Failed(r.Record, err.Error(), true, -1)
	case how.verb == retryAfter:
		return rt.Policy.Failed(r.Record, err.Error(), false, how.wait)
	}
	return storage.Outcome{ID: r.ID, Kind: storage.Postpone, After: max(how.wait, time.Millisecond)}
}

func (rt *route) log(ctx context.Context, r *engine.Row, permanent bool, err error) {
	attrs := []slog.Attr{
		slog.String("topic", r.Topic), slog.String("group", r.Group), slog.String("subscriber", r.Subscriber),
		slog.String("msg_id", r.MessageID), slog.Int("attempt", r.Retries+1), slog.Any("err", err),
	}
	if permanent {
		rt.group.c.cfg.Log.Log.LogAttrs(ctx, slog.LevelError, "handler failed permanently", attrs...)
		return
	}
	rt.group.c.cfg.Log.Warn(ctx, "message not handled, trying again", rt.logKey(), attrs...)
}

// logKey gives each subscription its own log rate limit.
func (rt *route) logKey() string { return rt.group.name + "\x00" + rt.Name }
