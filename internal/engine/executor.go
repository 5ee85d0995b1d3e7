package engine

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/ratelog"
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
	// Succeeded is set when the row's success is stored.
	Succeeded bool

	claim claim
	slot  *slot // set once the gate has admitted the row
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
	suspect              // after one crash; claimed in a small batch
	alone                // after several crashes; claimed alone
)

// Config configures an Executor. Fields are required unless noted.
type Config struct {
	Log *ratelog.Logger
	// Start receives a row to process and must not block. The caller later passes the row
	// to Record, Done or Release.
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
	// Policy gives the outcome of rows that reach MaxTakeovers.
	Policy Policy
	// Batch limits the outcomes in one write. Suspects limits the rows recovered from
	// crashed instances that each subscription runs at once.
	Batch, Suspects int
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

// Executor starts in-flight messages, records their outcomes and runs failure
// callbacks. It is safe for concurrent use.
type Executor struct {
	InFlight InFlight

	cfg       Config
	recorder  *recorder
	onSettled func(r *Row, o storage.Outcome, stored bool) // d.settled, bound once
	gate      gate
	callbacks callbacks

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
	d := &Executor{cfg: cfg, closing: make(chan struct{})}
	d.recorder = newRecorder(cfg.Log, cfg.Batch)
	d.recorder.enough, d.recorder.inFlight = cfg.Gather, &d.InFlight
	d.recorder.succeeded, d.onSettled = d.succeeded, d.settled
	d.gate = gate{executor: d, wake: make(chan struct{}, 1), queues: map[queueKey]*recoveryQueue{}, under: map[*Row]struct{}{}}
	d.callbacks = callbacks{executor: d, wake: make(chan struct{}, 1)}
	return d
}

// AddKeyListener tells k, too, of rows with a key. It is called before Run.
func (d *Executor) AddKeyListener(k Keyed) { d.keys = append(d.keys, k) }

// Run returns after Close, once all outcomes are stored. Claims and callbacks use the
// context work; outcomes are stored until last ends. When work ends, open claims are
// released, so a shutdown never counts as a crash.
func (d *Executor) Run(work, last context.Context) {
	var loops, all sync.WaitGroup
	loops.Go(func() { d.gate.run(work) })
	var callbacks func()
	callbacks = func() { d.callbacks.run(work, func() { loops.Go(callbacks) }) }
	loops.Go(callbacks)
	all.Go(func() { d.recorder.run(last) })
	loops.Wait() // a callback that has just returned still records its outcome
	select {     // and so does cancelled work
	case <-d.closing:
	case <-last.Done():
	}
	d.recorder.close()
	all.Wait()
}

// Close lets Run end once the outcomes given so far are stored. It is called
// once, after Drain.
func (d *Executor) Close() { close(d.closing) }

// Drain releases the waiting rows unchanged. No row starts after it returns.
func (d *Executor) Drain() {
	d.mu.Lock()
	d.draining = true
	d.mu.Unlock()
	d.gate.drop()
	d.callbacks.drop()
}

// Draining reports whether Drain was called.
func (d *Executor) Draining() bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.draining
}

// CallbackCapacity returns how many more rows can wait for their callback, or 0 if the
// queue is more than half full.
func (d *Executor) CallbackCapacity() int {
	d.callbacks.mu.Lock()
	defer d.callbacks.mu.Unlock()
	if capacity := d.callbacks.capacity(); 2*capacity >= d.cfg.Waiting {
		return capacity
	}
	return 0
}

// Admit starts rows that are already in the in-flight set. fresh marks rows that were
// just inserted.
func (d *Executor) Admit(t *Lease, fresh bool, recs ...*storage.Record) {
	for _, rec := range recs {
		r := &Row{Record: rec, Lease: t, Fresh: fresh}
		switch {
		case rec.Final && (d.cfg.Callback == nil || rec.Takeovers >= MaxTakeovers):
			d.Record(r, storage.Outcome{ID: rec.ID, Kind: storage.CallbackDone})
		case rec.Takeovers >= MaxTakeovers:
			d.Record(r, d.cfg.Policy.Final(rec, "suspected poison message: the process crashed on every attempt", false))
		case rec.Takeovers > 0 || rec.Status == storage.Delayed:
			d.gate.add(r)
		default:
			d.start(r)
		}
	}
}

func (d *Executor) start(r *Row) {
	if !d.started(r) {
		d.Release(r)
	}
}

func (d *Executor) started(r *Row) bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	switch {
	case d.draining || r.Lease.Over():
		return false
	case r.Final:
		d.callbacks.add(r)
	default:
		d.cfg.Start(r)
	}
	return true
}

// Record stores the outcome of a row. An immediate retry starts once it is stored.
func (d *Executor) Record(r *Row, o storage.Outcome) {
	d.gate.unclaim(r)
	d.recorder.add(completion{row: r, outcome: o, done: d.onSettled})
}

// Succeeded records successes, with the given retention.
func (d *Executor) Succeeded(keep time.Duration, rs ...*Row) {
	list := make([]completion, len(rs))
	for i, r := range rs {
		d.gate.unclaim(r)
		list[i] = completion{row: r, outcome: storage.Outcome{ID: r.ID, Kind: storage.Succeed, After: keep}, done: d.onSettled}
	}
	d.recorder.add(list...)
}

// succeeded completes a batch of rows whose success is stored.
func (d *Executor) succeeded(list []completion) {
	ids, rs := make([]storage.ID, len(list)), make([]*Row, len(list))
	for i, x := range list {
		ids[i], rs[i] = x.row.ID, x.row
		x.row.Succeeded = true
		d.gate.ended(x.row)
		d.tell(x.row, x.outcome, true)
	}
	d.InFlight.Leave(ids...)
	d.cfg.Freed(rs)
	for _, r := range rs {
		d.final(r)
	}
}

func (d *Executor) settled(r *Row, o storage.Outcome, stored bool) {
	d.gate.ended(r)
	d.tell(r, o, stored)
	switch {
	case !stored:
		if o.Kind != storage.Release {
			d.LogUnrecorded(r)
		}
		d.leave(r)
	case o.Kind == storage.Retry && o.After <= 0:
		again := *r.Record
		again.Status, again.Takeovers = storage.Failed, 0
		if o.Attempt > 0 {
			again.Retries = o.Attempt
		}
		again.LastError = o.Error
		d.start(&Row{Record: &again, Lease: r.Lease, Fresh: r.Fresh})
	case o.Kind == storage.Fail && o.Callback && d.cfg.Callback != nil:
		final := *r.Record
		final.Final, final.Status, final.LastError = true, storage.Failed, o.Error
		if o.Attempt > 0 {
			final.Retries = o.Attempt
		}
		d.final(r)
		d.start(&Row{Record: &final, Lease: r.Lease, Fresh: r.Fresh})
	case o.Kind == storage.Retry || o.Kind == storage.Postpone:
		passed := d.InFlight.LeaveDue(r.ID)
		d.cfg.Freed([]*Row{r})
		if r.Key != "" && len(d.keys) > 0 {
			d.left(r, o.After)
			return
		}
		d.cfg.Later(o.After, passed)
	case o.Kind == storage.Release:
		d.leave(r)
	default:
		d.Done(r)
	}
}

// LogUnrecorded logs that the outcome of an attempt will never be recorded.
func (d *Executor) LogUnrecorded(r *Row) {
	d.cfg.Log.Log.LogAttrs(r.Lease.ctx, slog.LevelWarn, "outcome not recorded because this instance no longer owns the message; it may be processed again",
		slog.String("box", r.Lease.renewer.inst.Box.String()), slog.String("topic", r.Topic), slog.String("group", r.Group), slog.String("msg_id", r.messageID()))
}

func (d *Executor) final(r *Row) {
	if r.Key == "" {
		return
	}
	for _, k := range d.keys {
		k.Final(r)
	}
}

func (d *Executor) left(r *Row, in time.Duration) {
	if r.Key == "" {
		return
	}
	for _, k := range d.keys {
		k.Left(r, in)
	}
}

// tell counts an outcome and calls the hook.
func (d *Executor) tell(r *Row, o storage.Outcome, stored bool) {
	if stored {
		r.Lease.renewer.totals.Count(o.Kind)
	}
	if d.cfg.Settled != nil && o.Kind != storage.Release {
		d.cfg.Settled(r.Record, o, stored)
	}
}

// Committed completes a row whose success was stored in its handler's transaction.
func (d *Executor) Committed(r *Row, o storage.Outcome) {
	r.Succeeded = true
	d.tell(r, o, true)
	d.Done(r)
}

// Done completes a row whose outcome is already stored or that has another owner.
func (d *Executor) Done(r *Row) {
	d.gate.ended(r)
	d.InFlight.Leave(r.ID)
	d.cfg.Freed([]*Row{r})
	d.final(r)
}

// Release returns an unstarted or interrupted row to the table, at no attempt.
func (d *Executor) Release(r *Row) {
	if d.gate.unclaim(r) {
		d.Record(r, storage.Outcome{ID: r.ID, Kind: storage.Release, Claimed: true})
		return
	}
	d.leave(r)
}

// leave removes unfinished rows from the in-flight set and frees their slots.
func (d *Executor) leave(rs ...*Row) {
	for _, r := range rs {
		d.gate.ended(r)
		d.InFlight.Leave(r.ID)
	}
	d.cfg.Freed(rs)
	for _, r := range rs {
		d.left(r, -1)
	}
}
