package engine

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/internal/ratelog"
	"github.com/capbus/gocap/storage"
)

// ErrLeaseLost is the cause of cancellation when the lease was not renewed in time.
var ErrLeaseLost = errors.New("lease lost: the heartbeat could not be renewed in time")

// errResting is the cause of cancellation after Rest.
var errResting = errors.New("lease released while sending is paused")

// Lease is the period in which this process owns rows under one owner ID.
type Lease struct {
	storage.Member

	renewer     *Renewer
	watchdog    *Watchdog
	pendingWork pendingWork
	ctx         context.Context //nolint:containedctx // a lease is a span of time; this is its end
	cancel      context.CancelCauseFunc
	expiry      *time.Timer
	deadline    atomic.Pointer[time.Time] // when expiry is due
}

// Context ends, with cause ErrLeaseLost, when the lease does.
func (t *Lease) Context() context.Context { return t.ctx }

// Over reports whether the lease has ended. It reads the clock, because in a
// process that was frozen, workers can resume before the expiry timer fires. The
// wall clock counts too: the monotonic one stops while a machine is suspended.
func (t *Lease) Over() bool {
	if now, end := time.Now(), *t.deadline.Load(); !now.Before(end) || !now.Round(0).Before(end) {
		t.cancel(ErrLeaseLost)
	}
	return t.ctx.Err() != nil
}

// extend moves the deadline to a lease after from, and returns the time left.
func (t *Lease) extend(from time.Time) time.Duration {
	end := from.Add(t.renewer.inst.Lease)
	t.deadline.Store(&end)
	return time.Until(end)
}

// Renewer acquires a lease and renews it every third of its duration. After losing it,
// the Renewer joins under a new owner ID.
type Renewer struct {
	store        storage.Storage
	inst         storage.Instance
	log          *ratelog.Logger
	watchdog     *Watchdog
	progress     *Progress
	totals       Totals
	patient      bool         // set by Patient
	pendingQuery pendingQuery // set by Ask and OnKeys

	// Used only by Run.
	trips int       // watchdog trips handled so far
	back  time.Time // the earliest time to join again

	mu      sync.Mutex
	current *Lease
	resting bool
	changed chan struct{} // closed at every change of the above
}

// NewRenewer returns a renewer that has not joined yet.
func NewRenewer(store storage.Storage, inst storage.Instance, log *slog.Logger) *Renewer {
	return &Renewer{
		store: store, inst: inst, log: &ratelog.Logger{Log: log}, watchdog: NewWatchdog(inst.Lease), changed: make(chan struct{}),
		progress: NewProgress(inst.Lease),
	}
}

// Lease returns the duration of a lease.
func (k *Renewer) Lease() time.Duration { return k.inst.Lease }

// Describe replaces the transport and destination that Join records. It is called
// before Join.
func (k *Renewer) Describe(transport, destination string) {
	k.inst.Transport, k.inst.Destination = transport, destination
}

// Rest releases the lease until Resume, so that other instances take over the rows. It
// does not block.
func (k *Renewer) Rest() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.resting = true
	if k.current != nil {
		k.current.cancel(errResting)
	}
	k.change()
}

// Resume lets Run join again under a new owner ID.
func (k *Renewer) Resume() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.resting = false
	k.change()
}

// Join acquires a new lease. It gives up after the lease's duration.
func (k *Renewer) Join(ctx context.Context) error {
	begun := time.Now()
	jctx, cancelJoin := context.WithTimeout(ctx, k.inst.Lease)
	defer cancelJoin()
	m, err := k.store.Join(jctx, k.inst)
	if err != nil {
		return err
	}
	tctx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	t := &Lease{Member: m, renewer: k, watchdog: k.watchdog, pendingWork: pendingWork{pendingQuery: &k.pendingQuery}, ctx: tctx, cancel: cancel}
	// The lease counts from before the write was sent, on the monotonic clock.
	t.expiry = time.AfterFunc(t.extend(begun), func() { cancel(ErrLeaseLost) })
	k.set(t)
	return nil
}

// Current returns the lease, or nil when there is none at the moment.
func (k *Renewer) Current() *Lease {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.current == nil || k.current.Over() {
		return nil
	}
	return k.current
}

// Wait returns the lease, once there is one. The error is that of ctx.
func (k *Renewer) Wait(ctx context.Context) (*Lease, error) {
	for {
		k.mu.Lock()
		t, changed := k.current, k.changed
		k.mu.Unlock()
		if t != nil && !t.Over() {
			return t, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// Run renews the lease until ctx ends.
func (k *Renewer) Run(ctx context.Context) {
	retry := backoff.Backoff{Min: k.inst.Lease / 30, Max: k.inst.Lease / 6}
	next := k.inst.Lease / 3
	for {
		t := k.Current()
		if t == nil {
			if !k.rejoin(ctx) {
				return
			}
			retry.Reset()
			next = k.inst.Lease / 3
			continue
		}
		if !waitFor(ctx, t.ctx, next) {
			if ctx.Err() != nil {
				return
			}
			continue
		}
		if k.releaseIfStalled(ctx) {
			continue
		}
		if k.heartbeat(ctx, t) {
			retry.Reset()
			next = k.inst.Lease / 3
		} else {
			next = retry.Next()
		}
	}
}

// waitFor reports whether it waited in full.
func waitFor(ctx, lease context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-lease.Done():
	case <-ctx.Done():
	}
	return false
}

func (k *Renewer) heartbeat(ctx context.Context, t *Lease) bool {
	begun := time.Now()
	// A heartbeat on a dead connection must leave time for a second one.
	bctx, cancel := context.WithTimeout(ctx, k.inst.Lease/3)
	defer cancel()
	stage := k.Stage("renewing the lease on")
	stage.Begin()
	err := t.Beat(bctx)
	if errors.Is(err, storage.ErrLost) {
		stage.Advance() // the storage replied; Run joins again
	} else {
		stage.End(err, k.inst.Lease/3)
	}
	switch {
	case err == nil:
		if t.expiry.Stop() { // not fired: the lease goes on
			t.expiry.Reset(t.extend(begun))
		}
		return true
	case errors.Is(err, storage.ErrLost):
		t.cancel(ErrLeaseLost)
	case ctx.Err() == nil:
		k.warn(ctx, "heartbeat not written, trying again", err)
	}
	return false
}

// rejoin leaves the old session, so that it does not count as a crash, and joins under
// a new owner ID. It reports false when ctx has ended.
func (k *Renewer) rejoin(ctx context.Context) bool {
	wait := backoff.Backoff{Min: 50 * time.Millisecond, Max: min(500*time.Millisecond, max(k.inst.Lease/5, 50*time.Millisecond))}
	if k.patient {
		wait.Max = max(k.inst.Lease/3, wait.Min)
	}
	for ctx.Err() == nil {
		err := k.leaveOld(ctx)
		resting, changed := k.rest()
		switch {
		case k.barred(ctx):
			backoff.Sleep(ctx, k.inst.Lease/6)
			continue
		case !resting:
			err = k.Join(ctx)
			if !k.patient || !errors.Is(err, storage.ErrDestination) {
				k.Stage("acquiring a lease on").Record(err, wait.Max)
			}
			if err == nil {
				return true
			}
		case err == nil:
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		if ctx.Err() == nil {
			k.warn(ctx, "acquiring a lease failed; retrying", err)
		}
		wait.Sleep(ctx)
	}
	return false
}

// leaveOld ends the previous session. After an error it may still be live.
func (k *Renewer) leaveOld(ctx context.Context) error {
	k.mu.Lock()
	old := k.current
	k.mu.Unlock()
	if old == nil {
		return nil
	}
	if context.Cause(old.ctx) != errResting { //nolint:errorlint // the cause itself
		k.warn(ctx, "lease lost; acquiring a new one", context.Cause(old.ctx))
	}
	lctx, cancel := context.WithTimeout(ctx, k.inst.Lease/3)
	defer cancel()
	err := old.Leave(lctx)
	if err == nil {
		k.set(nil)
	}
	return err
}

func (k *Renewer) rest() (resting bool, changed <-chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.resting, k.changed
}

func (k *Renewer) warn(ctx context.Context, msg string, err error) {
	k.log.Warn(ctx, msg, "", slog.String("box", k.inst.Box.String()), slog.Any("err", err))
}

// Leave releases the lease and its rows. Run must have returned.
func (k *Renewer) Leave(ctx context.Context) error {
	k.mu.Lock()
	t := k.current
	k.mu.Unlock()
	if t == nil {
		return nil
	}
	t.expiry.Stop()
	t.cancel(ErrLeaseLost)
	err := leave(ctx, t)
	k.set(nil)
	return err
}

// leaveTimeout bounds the attempts to leave. After that, the lease just expires.
const leaveTimeout = 3 * time.Second

// leave retries with half of the remaining time, because a pooled connection may be
// dead.
func leave(ctx context.Context, t *Lease) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	wait := backoff.Backoff{Min: 50 * time.Millisecond, Max: 500 * time.Millisecond}
	for {
		end, _ := ctx.Deadline()
		half, cancel := context.WithTimeout(ctx, time.Until(end)/2)
		err := t.Leave(half)
		cancel()
		if err == nil || !wait.Sleep(ctx) {
			return err
		}
	}
}

func (k *Renewer) set(t *Lease) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.current = t
	if k.resting && t != nil {
		t.cancel(errResting) // Rest was called during Join
	}
	k.change()
}

// change wakes the waiters. k.mu must be held.
func (k *Renewer) change() {
	close(k.changed)
	k.changed = make(chan struct{})
}
