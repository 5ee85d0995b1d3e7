package engine

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
)

// MaxTakeovers is the number of crashes after which a message fails permanently, so
// that a poison message cannot crash the service forever.
const MaxTakeovers = 5

// Row is a row in flight.
type Row struct {
	*storage.Record

	Lease *Lease // under which the row is owned
	Fresh bool   // inserted by this process, not found by a poll
	Note  any    // for the caller's use
	// Tenant, if the caller sets it, makes the row take turns with those of other tenants, and keeps it
	// out of their batches.
	Tenant string
	// Succeeded is set when the row's success is stored.
	Succeeded bool
	// Compact, if the caller sets it, makes a success keep only the row's identity.
	Compact bool
	// Behind holds the later rows of a run. The taker detaches them with Run before it records
	// an outcome; Release returns them too.
	Behind []*Row
	// Weightless, if the caller sets it, means that the row does not count towards its capacity.
	Weightless bool

	skipped  bool // its outcome is not that of an attempt; see Executor.Skip
	requeued bool // see Executor.RequeueAlone
	inRun    bool
	holds    bool      // it has failed permanently, and stays the head of its key
	queued   time.Time // since then, it waits in memory
	arrived  time.Time // in the inbox; set by a Queue that gathers batches
	claim    claim
	attempt  *metadata.Attempt // see Attempted
	slot     *slot             // set once the gate has admitted the row
}

// QueuedAt returns since when the row has waited for a worker.
func (r *Row) QueuedAt() time.Time { return r.queued }

// Success returns the outcome of a row that has succeeded, with the given retention.
func (r *Row) Success(keep time.Duration) storage.Outcome {
	return storage.Outcome{ID: r.ID, Kind: storage.Succeed, After: keep, Compact: r.Compact}
}

// messageID is the id by which logs refer to the message.
func (r *Row) messageID() string {
	if r.MessageID != "" {
		return r.MessageID
	}
	return r.ID.String()
}

// claim is how a row was started.
type claim uint8

const (
	plain   claim = iota // no write was needed
	planned              // delayed, made scheduled
	batched              // after one crash; see Batching.Recovered
	suspect              // after one crash; claimed in a small batch
	alone                // after several crashes; claimed alone
)

// Config configures an Executor. Fields are required unless noted.
type Config struct {
	Log *ratelog.Logger
	// Start receives a row to process and must not block. The caller calls Begin before its
	// attempt, and later passes the row to Record, Done or Release.
	Start func(*Row)
	// Callback, if set, is called for a permanently failed row. It must not panic.
	Callback func(context.Context, *Row)
	// Freed is called when rows are no longer in flight. It must not block.
	Freed func([]*Row)
	// Later reports when a row will be due again, and whether a poll skipped it while it
	// was in flight. It must not block.
	Later func(in time.Duration, passed bool)
	// Settled, if set, is called after an outcome was stored or ownership was lost.
	Settled func(rec *storage.Record, o storage.Outcome, stored bool)
	// Holds, if set, reports whether a row holds its key if it fails permanently.
	Holds func(*storage.Record) bool
	// Batching, if set, returns how an unfinished row is batched.
	Batching func(*storage.Record) Batching
	// Limited, if set, reports whether an unfinished row may have to wait although a worker is free.
	Limited func(*storage.Record) bool
	// Tenant, if set, returns the tenant of an unfinished row that may have to wait while those of other
	// tenants start, and otherwise "". Suspects applies to each such tenant.
	Tenant func(*storage.Record) string
	// Policy gives the outcome of rows that reach MaxTakeovers.
	Policy Policy
	// Batch limits the outcomes in one write. Suspects limits the rows recovered from
	// crashed instances that each subscription runs at once.
	Batch, Suspects int
	// Workers, if set, returns the workers of an unfinished row's subscription. If they exceed Suspects, they replace it.
	Workers func(*storage.Record) int
	// Gather is the number of successes below which a write waits briefly for more. It
	// must be well below the limit of rows in flight. 0 means no wait.
	Gather int
	// Probation is the uptime required before retrying a row that saw several crashes. It
	// is also how long a recovered row runs before it frees its slot.
	Probation time.Duration
	// Waiting limits the rows held in memory for their callback, and those of each
	// subscription held to run alone. Others wait in the table. Defaults to 100.
	Waiting int
}

// Keyed is notified about every in-flight row with a key. It must not block.
type Keyed interface {
	// Final reports that the row is terminal or lost, so the next row of its key may
	// start. It may be called more than once.
	Final(r *Row)
	// Left reports that the row was released unfinished and is due after the given wait,
	// which is negative if unknown.
	Left(r *Row, in time.Duration)
}

// KeyBlocker knows the keys of a queue that wait for another of its keys.
type KeyBlocker interface {
	// Blocked returns those keys of the heads. If a value is not empty, it is the other key, and both are polled
	// soon. Otherwise a scan finds the waiting key again.
	Blocked(ctx context.Context, lease *Lease, heads []storage.Head) (map[string]string, error)
}

// Executor starts in-flight messages, records their outcomes and runs failure
// callbacks. It is safe for concurrent use.
type Executor struct {
	InFlight InFlight

	cfg       Config
	recorder  *recorder
	onSettled func(r *Row, o storage.Outcome, stored bool) // Executor.settled, bound once
	gate      gate
	callbacks callbacks

	withdrawals withdrawals

	closing chan struct{} // closed by Close
	keys    []Keyed       // each knows which rows are its own

	// mu is held, for reading, across Config.Start, which does not block: so
	// nothing starts once Drain has returned.
	mu       sync.RWMutex
	draining bool
}

// NewExecutor returns an executor that is idle until Run.
func NewExecutor(cfg Config) *Executor {
	if cfg.Waiting == 0 {
		cfg.Waiting = 100
	}
	e := &Executor{cfg: cfg, closing: make(chan struct{}), withdrawals: withdrawals{turn: make(chan struct{}, 1)}}
	e.recorder = newRecorder(cfg.Log, cfg.Batch)
	e.recorder.enough = cfg.Gather
	e.recorder.inFlight = &e.InFlight
	e.recorder.succeeded = e.succeeded
	e.onSettled = e.settled
	e.gate = gate{executor: e, wake: make(chan struct{}, 1), queues: map[queueKey]*recoveryQueue{}, under: map[*Row]struct{}{}}
	e.callbacks = callbacks{executor: e, wake: make(chan struct{}, 1)}
	return e
}

// AddKeyListener adds k to those notified of rows with a key. It is called before Run.
func (e *Executor) AddKeyListener(k Keyed) { e.keys = append(e.keys, k) }

// Run returns after Close, once all outcomes are stored. Claims and callbacks use the
// context work; outcomes are stored until last ends.
func (e *Executor) Run(work, last context.Context) {
	var loops, all sync.WaitGroup
	loops.Go(func() { e.gate.run(work) })
	var callbacks func()
	callbacks = func() { e.callbacks.run(work, func() { loops.Go(callbacks) }) }
	loops.Go(callbacks)
	all.Go(func() { e.recorder.run(last) })
	loops.Wait() // a callback that has just returned still records its outcome
	select {     // and so does cancelled work
	case <-e.closing:
	case <-last.Done():
	}
	e.recorder.close()
	all.Wait()
}

// Close lets Run end once the outcomes given so far are stored. It is called
// once, after Drain.
func (e *Executor) Close() { close(e.closing) }

// Drain releases the waiting rows unchanged. No row starts after it returns. It also undoes the claims
// of the running rows, so that a kill during the stop does not count as their crash.
func (e *Executor) Drain() {
	e.mu.Lock()
	e.draining = true
	e.mu.Unlock()
	e.gate.drop()
	e.gate.release()
	e.callbacks.drop()
}

// Draining reports whether Drain was called.
func (e *Executor) Draining() bool {
	e.mu.RLock()
	defer e.mu.RUnlock()
	return e.draining
}

// CallbackCapacity returns how many more rows can wait for their callback, or 0 if the
// queue is more than half full.
func (e *Executor) CallbackCapacity() int {
	e.callbacks.mu.Lock()
	defer e.callbacks.mu.Unlock()
	if capacity := e.callbacks.capacity(); 2*capacity >= e.cfg.Waiting {
		return capacity
	}
	return 0
}

// Admit starts rows that are already in the in-flight set. fresh marks rows that were
// just inserted. Adjacent rows of one key are a run, and must not be suspected of a crash
// unless Batching.Recovered is set.
func (e *Executor) Admit(lease *Lease, fresh bool, recs ...*storage.Record) {
	for len(recs) > 0 {
		var r *Row
		r, recs = takeRun(lease, fresh, recs)
		r.logCrash()
		switch rec := r.Record; {
		case r.failed() && (!e.needsCallback(r) || rec.Takeovers >= MaxTakeovers):
			e.Record(r, storage.Outcome{ID: rec.ID, Kind: storage.CallbackDone})
		case rec.Takeovers >= MaxTakeovers:
			e.Record(r, e.cfg.Policy.Final(rec, "suspected poison message: the process crashed on every attempt, or froze until its lease expired", false))
		case rec.Takeovers == 1 && !r.failed() && e.cfg.Batching != nil && e.cfg.Batching(rec).Recovered:
			e.gate.bypass(r)
			e.start(r)
		case rec.Takeovers > 0 || rec.Status == storage.Delayed:
			e.gate.add(r)
		default:
			e.start(r)
		}
	}
}

func (e *Executor) start(r *Row) {
	r.queued = time.Now()
	for _, behind := range r.Behind {
		behind.queued = r.queued
	}
	if !e.started(r) {
		e.Release(r)
	}
}

// RequeueAlone returns a row without an outcome to the front of its queue, where it joins no batch.
func (e *Executor) RequeueAlone(r *Row) {
	r.requeued = true
	if !e.started(r) {
		e.Release(r)
	}
}

func (e *Executor) started(r *Row) bool {
	e.mu.RLock()
	defer e.mu.RUnlock()
	switch {
	case e.draining || r.Lease.Over():
		return false
	case r.failed() && !e.needsCallback(r):
		return false
	case r.failed():
		e.callbacks.add(r)
	default:
		e.cfg.Start(r)
	}
	return true
}

// Record stores the outcome of a row. An immediate retry starts once it is stored.
func (e *Executor) Record(r *Row, o storage.Outcome) {
	switch {
	case o.Kind == storage.Fail && e.cfg.Holds != nil:
		r.holds = e.cfg.Holds(r.Record)
	case o.Kind == storage.Retry || o.Kind == storage.Postpone:
		o.After = min(o.After, maxWait)
	}
	e.gate.unclaim(r)
	e.recorder.add(completion{row: r, outcome: o, done: e.onSettled})
}

// Succeeded records successes, with the given retention.
func (e *Executor) Succeeded(keep time.Duration, rs ...*Row) {
	e.recorder.add(e.successes(keep, rs)...)
}

func (e *Executor) successes(keep time.Duration, rs []*Row) []completion {
	list := make([]completion, len(rs))
	for i, r := range rs {
		e.gate.unclaim(r)
		list[i] = completion{row: r, outcome: r.Success(keep), done: e.onSettled}
	}
	return list
}

// succeeded completes a batch of rows whose success is stored.
func (e *Executor) succeeded(list []completion) {
	ids, rs := make([]storage.ID, len(list)), make([]*Row, len(list))
	for i, x := range list {
		ids[i] = x.row.ID
		rs[i] = x.row
		x.row.Succeeded = true
		e.gate.ended(x.row)
		e.report(x.row, x.outcome, true)
	}
	e.InFlight.Leave(ids...)
	e.cfg.Freed(rs)
	for _, r := range rs {
		e.final(r)
	}
}

func (e *Executor) settled(r *Row, o storage.Outcome, stored bool) {
	e.gate.ended(r)
	e.report(r, o, stored)
	switch {
	case !stored:
		if o.Kind != storage.Release {
			e.LogUnrecorded(r)
		}
		e.leave(r)
	case o.Kind == storage.Retry && o.After <= 0:
		again := *r.Record
		again.Status = storage.Failed
		again.Takeovers = 0
		if o.Attempt > 0 {
			again.Retries = o.Attempt
		}
		again.LastError = o.Error
		e.start(&Row{Record: &again, Lease: r.Lease, Fresh: r.Fresh})
	case o.Kind == storage.Fail && o.Callback && e.cfg.Callback != nil:
		final := *r.Record
		final.Final = !r.holds
		final.Status = storage.Failed
		final.LastError = o.Error
		if o.Attempt > 0 {
			final.Retries = o.Attempt
		}
		if !r.holds {
			e.final(r)
		}
		e.start(&Row{Record: &final, Lease: r.Lease, Fresh: r.Fresh, holds: r.holds})
	case o.Kind == storage.Retry || o.Kind == storage.Postpone:
		passed := e.InFlight.LeaveDue(r.ID)
		e.cfg.Freed([]*Row{r})
		if r.Key != "" && len(e.keys) > 0 {
			e.left(r, o.After)
			return
		}
		e.cfg.Later(o.After, passed)
	case o.Kind == storage.Release:
		e.leave(r)
	default:
		e.Done(r)
	}
}

// LogUnrecorded logs that the outcome of an attempt will never be recorded.
func (e *Executor) LogUnrecorded(r *Row) {
	e.cfg.Log.Log.LogAttrs(r.Lease.ctx, slog.LevelWarn, "outcome not recorded because this instance no longer owns the message; it may be processed again",
		slog.String("box", r.Lease.renewer.inst.Box.String()), slog.String("topic", r.Topic), slog.String("group", r.Group), slog.String("msg_id", r.messageID()), e.cfg.Log.Tenant(r.Headers))
}

func (e *Executor) final(r *Row) {
	if r.Key == "" {
		return
	}
	for _, k := range e.keys {
		k.Final(r)
	}
}

func (e *Executor) left(r *Row, in time.Duration) {
	if r.Key == "" {
		return
	}
	for _, k := range e.keys {
		k.Left(r, in)
	}
}

// report counts an outcome and calls the hook.
func (e *Executor) report(r *Row, o storage.Outcome, stored bool) {
	o.Error = lasterror.Text(o.Error)
	if stored && !r.skipped {
		r.Lease.renewer.totals.Count(o.Kind)
		r.logAttempt(o)
	}
	if e.cfg.Settled != nil && o.Kind != storage.Release && (!r.skipped || o.Kind == storage.Succeed) {
		e.cfg.Settled(r.Record, o, stored)
	}
}

// Committed completes rows whose success was stored in their handler's transaction.
func (e *Executor) Committed(keep time.Duration, rs ...*Row) { e.succeeded(e.successes(keep, rs)) }

// Done completes a row whose outcome is already stored or that has another owner.
func (e *Executor) Done(r *Row) {
	e.gate.ended(r)
	e.InFlight.Leave(r.ID)
	e.cfg.Freed([]*Row{r})
	e.final(r)
}

// Release returns an unstarted or interrupted row to the table. That does not count as an attempt.
func (e *Executor) Release(r *Row) {
	if e.gate.unclaim(r) {
		e.Record(r, storage.Outcome{ID: r.ID, Kind: storage.Release, Claimed: true})
		return
	}
	e.leave(r.Run()...)
}

// leave removes unfinished rows from the in-flight set and frees their slots.
func (e *Executor) leave(rs ...*Row) {
	for _, r := range rs {
		e.gate.ended(r)
		e.InFlight.Leave(r.ID)
	}
	e.cfg.Freed(rs)
	for _, r := range rs {
		e.left(r, -1)
	}
}
