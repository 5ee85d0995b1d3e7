package consumer

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// direct is a delivery that is handled without an inbox.
type direct struct {
	transport.Retrier

	s          *session
	rt         *route
	came       time.Time
	identified *transport.Message
}

// Message returns the message with the identity under which it is handled.
func (d *direct) Message() *transport.Message { return d.identified }

// failTimeout bounds a retry or park that the broker must confirm.
const failTimeout = time.Minute

// maxSnooze bounds how long a snoozed delivery stays unacknowledged. RabbitMQ closes
// the whole channel after consumer_timeout, 15 or 30 minutes.
const maxSnooze = 10 * time.Minute

var errNoSubscription = errors.New(noSubscription)

// unmatchedRoute fails a delivery without a subscription, so that another instance can
// try it.
func unmatchedRoute(context.Context, *transport.Message) error { return errNoSubscription }

// runDirect makes one attempt and reports the result to the broker.
func (rt *route) runDirect(work context.Context, r *engine.Row, d *direct) {
	if d.s.life.Err() != nil {
		d.release()
		return
	}
	survived, ok := d.guard(work, r)
	if !ok {
		return
	}
	if rt.runner.HasExpired(r) {
		survived()
		d.skipExpired(work, r)
		return
	}
	run := rt.group.beginRun(r)
	if run == nil {
		survived()
		d.release()
		return
	}
	defer rt.group.endRun(run)
	rt.running.Begin()
	defer rt.running.Abort() // reply records the result
	m := d.Message().Clone()
	m.ID = r.MessageID
	rt.runner.CallDirect(work, d.s.life, r, m, func(ctx context.Context, err error) {
		rt.Called(1, time.Since(run.Since))
		survived() // before the reply, after which the message may be delivered again
		d.finish(ctx, work, rt, r, err)
	})
}

func (d *direct) skipExpired(ctx context.Context, r *engine.Row) {
	defer d.s.replied()
	d.rt.runner.ReportExpired(ctx, r)
	if err := d.track(d.rt.group.acking, d.Ack()); err != nil { // delivered again
		d.warn(ctx, r, "delivery not acked", err)
	}
}

// finish replies to the broker, and calls the failure callback for a parked message.
func (d *direct) finish(ctx, work context.Context, rt *route, r *engine.Row, err error) (parked bool) {
	parked, err = d.reply(ctx, work, rt, r, err)
	if parked {
		if f := rt.group.c.parked; f != nil {
			f()
		}
		rt.group.c.cfg.Trace.parked(work, rt.group.c.cfg.Log, r.Record)
	}
	if f := rt.group.c.cfg.Callback; parked && f != nil {
		rec := *r.Record
		rec.Final, rec.Status, rec.Retries, rec.LastError = true, storage.Failed, r.Retries+1, err.Error()
		m := d.Message().Clone()
		m.ID = rec.MessageID
		f(work, &rec, m)
	}
	return parked
}

// reply reports an attempt to the broker. A failure during a shutdown or after losing
// the receiver is not counted.
func (d *direct) reply(ctx, work context.Context, rt *route, r *engine.Row, err error) (parked bool, reason error) {
	defer d.s.replied()
	totals := rt.group.c.cfg.Renewer.Totals()
	if err == nil {
		totals.Count(storage.Succeed)
		rt.failures.reset(true)
		rt.finished.Add(1)
		rt.work.succeeded.Add(1)
		rt.running.Record(nil, 0)
		if err := d.track(rt.group.acking, d.Ack()); err != nil { // delivered again
			d.warn(ctx, r, "delivery not acked", err)
		}
		return false, nil
	}
	if work.Err() != nil || d.s.life.Err() != nil {
		_ = d.Nack(0)
		return false, nil
	}
	if !attempt.IsReject(err) && !attempt.IsSnooze(err) {
		rt.failures.add(storage.ID{}, err)
	}
	if attempt.IsSnooze(err) {
		rt.running.Record(nil, 0)
		wait := min(max(attempt.RequestedWait(err), time.Millisecond), rt.group.source.Retry.Wait, maxSnooze)
		if err := d.track(rt.group.retrying, d.Nack(wait)); err != nil {
			d.warn(ctx, r, "snoozing a delivery failed; the broker will redeliver it", err)
		}
		return false, nil
	}
	fctx, cancel := context.WithTimeout(work, failTimeout)
	defer cancel()
	var reportErr error
	if attempt.IsReject(err) && (!attempt.IsUndecodable(err) || rt.group.c.cfg.RetryUndecodableFor == 0) {
		parked, reportErr = true, d.Park(fctx, err)
	} else {
		parked, reportErr = d.Fail(fctx, err)
	}
	if d.track(rt.group.retrying, reportErr) != nil {
		d.warn(ctx, r, "reporting a failed attempt failed; the broker will redeliver the message", errors.Join(err, reportErr))
		return false, err
	}
	if parked {
		totals.Count(storage.Fail)
	} else {
		totals.Count(storage.Retry)
		rt.running.Record(err, rt.group.source.Retry.Wait)
	}
	rt.work.attemptFailed(parked)
	rt.runner.LogFailure(ctx, r, parked, err)
	return parked, err
}

// track records the result of a reply to the broker, and returns it. A lost
// receiver has no pending deliveries.
func (d *direct) track(stage *engine.Stage, err error) error {
	if d.s.life.Err() == nil {
		stage.Record(err, redeliveryWait)
	}
	return err
}

func (d *direct) warn(ctx context.Context, r *engine.Row, msg string, err error) {
	d.s.g.c.cfg.Log.Warn(ctx, msg, r.Group, slog.String("topic", r.Topic), slog.String("group", r.Group),
		slog.String("msg_id", r.MessageID), d.s.g.c.cfg.Log.Tenant(r.Headers), slog.Any("err", err))
}

// release returns an unstarted delivery, at no attempt.
func (d *direct) release() {
	defer d.s.replied()
	_ = d.Nack(0) // if the receiver is lost, the broker has it already
}
