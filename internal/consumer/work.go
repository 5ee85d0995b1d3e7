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
func (g *group) work(next, work context.Context, queue *engine.Queue[*route], again func()) {
	whole := false
	defer func() {
		if !whole {
			again()
		}
	}()
	for g.workOnce(next, work, queue) {
	}
	whole = true
}

func (g *group) workOnce(next, work context.Context, queue *engine.Queue[*route]) bool {
	rt, rs, ok := queue.Next(next, 1)
	if !ok {
		return false
	}
	begun := time.Now()
	defer func() {
		queue.Done(rt)
		rt.duration.add(time.Since(begun))
		g.c.capacityFreed()
	}()
	switch d, direct := rs[0].Note.(*direct); {
	case direct:
		rt.runDirect(work, rs[0], d)
	case rt.Batching.Size > 0:
		rt.runBatch(next, work, rs)
	default:
		rt.run(next, work, rs[0])
	}
	return true
}

// result is how a call of a handler has ended.
type result uint8

const (
	unfinished result = iota // the row has failed, or is released
	finished                 // it has succeeded
	conflicted               // it has no outcome yet
)

// run makes one attempt, records its outcome, and reports whether that is a success. A worker
// that waits after a conflict takes no other message, which lowers the contention.
func (rt *route) run(next, work context.Context, r *engine.Row) bool {
	var patience time.Time // until then, a killed process may be the cause
	for wait, conflicts := backoff.ForConflicts(), 0; ; conflicts++ {
		if res := rt.runOnce(next, work, r, conflicts < backoff.MaxConflicts || time.Now().Before(patience)); res != conflicted {
			return res == finished
		}
		if expirer, ok := rt.group.c.cfg.Storage.(storage.TxExpirer); ok && conflicts == 0 {
			patience = time.Now().Add(expirer.MaxTxAge())
		}
		if !wait.Sleep(next) {
			rt.group.c.executor.Release(r)
			return false
		}
	}
}

func (rt *route) runOnce(next, work context.Context, r *engine.Row, mayRepeat bool) (res result) {
	a := rt.beginAttempt(next, work, r)
	if a == nil {
		rt.group.c.executor.Release(r)
		return unfinished
	}
	defer a.end()
	ctx, err := storage.ContextWithTx(a.ctx, a.inbox.get), errGoexit
	defer func() { res = a.finish(r, err, mayRepeat) }()
	if rt.Joins {
		call := rt.newBatchCall(a.inbox, []*engine.Row{r})
		call.run(ctx) //nolint:contextcheck // a.ctx derives from work
		err = call.members[0].err
		return res
	}
	m, damaged := decodeMessage(r.Record)
	if damaged != nil { // the body may be damaged too
		err = Reject(damaged)
		return res
	}
	ctx, done := rt.handling(ctx, r, m)
	defer func() { done(err) }()
	err = rt.call(ctx, m) //nolint:contextcheck // as above
	return res
}

// handling builds a handler's context and calls the trace hook. done receives the
// handler's result.
func (rt *route) handling(ctx context.Context, r *engine.Row, m *transport.Message) (hctx context.Context, done func(err error)) {
	info := infoOf(r, m)
	ctx = rt.withReply(contextWithInfo(ctx, info), r, m)
	if f := rt.group.c.cfg.Context; f != nil {
		ctx = f(ctx)
	}
	return rt.group.c.cfg.Trace.handle(ctx, rt.group.c.cfg.Log, info)
}

var errGoexit = errors.New("handler ended its goroutine (runtime.Goexit)")

// ErrPanic is wrapped by the error of an attempt whose handler has panicked.
var ErrPanic = errors.New("handler panicked")

// panicError is called by the deferred function that has recovered.
func panicError(value any) error { return safeerr.WithPanicSite(fmt.Errorf("%w: %v", ErrPanic, value)) }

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
			err = panicError(p)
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
