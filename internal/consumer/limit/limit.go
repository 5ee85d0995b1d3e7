// Package limit bounds the starts per interval, or the running handlers, of a subscription
// across all instances. See docs/internals/architecture.md.
package limit

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/storage"
)

// Limit allows N starts in any Interval, or N running at once if Interval is 0.
type Limit struct {
	N        int
	Interval time.Duration
}

// window is how long a start counts. The margin covers the jitter between a permit and the
// handler's own request.
func (l Limit) window() time.Duration { return l.Interval + min(l.Interval/50, time.Second) }

// Config configures a Limiter. All fields are required.
type Config struct {
	Limit

	Store storage.Metadata
	Name  string        // the same in all instances
	Lease time.Duration // how long permits last without contact to the store
	// Queued returns how many more starts this instance has work for.
	Queued func() int
	// Report receives the result of each contact, and the time until the next.
	Report func(ctx context.Context, err error, next time.Duration)
}

var errLapsed = errors.New("the permit of the subscription's limit could not be renewed")

// Limiter hands out this instance's part of a limit. It is safe for concurrent use.
type Limiter struct {
	cfg  Config
	wake chan struct{}

	mu       sync.Mutex
	allowed  int             // the most that may be in use
	until    time.Time       // when allowed lapses
	term     *term           // the time in which allowed has not lapsed
	running  int             // without an Interval: permits that have not been released
	grants   times           // with an Interval: the permits that still count
	starts   times           // and the starts that still count
	pending  int             // permits that are neither started nor released
	resume   time.Time       // a start had to wait until then, so no permit is granted earlier
	starting int             // calls of Permit.Start that wait; they go before new permits
	waiters  []chan struct{} // in Acquire, oldest first; each is signalled when it may be able to start
	wanted   int             // the highest demand since the last plan
	started  bool            // since this instance last gave up its turn
}

// term ends when the permits lapse, and then interrupts what runs on them.
type term struct {
	ctx   context.Context //nolint:containedctx // it is the lifetime
	timer *time.Timer
}

// New returns a Limiter that allows nothing until Run.
func New(cfg Config) *Limiter {
	return &Limiter{cfg: cfg, wake: make(chan struct{}, 1)}
}

// Acquire waits in turn for a permit, which the caller must release. It returns nil if ctx ends first.
func (l *Limiter) Acquire(ctx, work context.Context) *Permit {
	l.mu.Lock()
	defer l.mu.Unlock()
	changed := make(chan struct{}, 1)
	l.waiters = append(l.waiters, changed)
	defer func() {
		l.waiters = slices.DeleteFunc(l.waiters, func(other chan struct{}) bool { return other == changed })
		l.notify()
	}()
	for now := time.Now(); !l.canGrant(now) || l.waiters[0] != changed; now = time.Now() {
		if !l.wait(ctx, changed, now) {
			return nil
		}
	}
	l.started = true
	p := l.grant(work)
	l.wanted = max(l.wanted, l.used(time.Now()))
	return p
}

func (l *Limiter) canGrant(now time.Time) bool {
	l.expire(now)
	return l.running+len(l.grants) < l.allowed && l.starting == 0 && !now.Before(l.resume) && l.valid(now)
}

// wait releases l.mu until something has changed, and reports false if ctx has ended.
func (l *Limiter) wait(ctx context.Context, changed chan struct{}, now time.Time) bool {
	var expired <-chan time.Time
	switch {
	case l.waiters[0] != changed:
	case now.Before(l.resume):
		expired = time.After(time.Until(l.resume))
	case len(l.grants) > 0:
		expired = time.After(time.Until(l.grants[0].Add(l.cfg.window())))
	}
	l.mu.Unlock()
	defer l.mu.Lock()
	notify.Signal(l.wake)
	select {
	case <-changed:
	case <-expired:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func (l *Limiter) notify() {
	if len(l.waiters) > 0 {
		notify.Signal(l.waiters[0])
	}
}

// valid also asks the wall clock, because the monotonic one stops during a suspend.
func (l *Limiter) valid(now time.Time) bool {
	return now.Before(l.until) && now.Round(0).Before(l.until.Round(0))
}

// used returns how much of the limit this instance takes up.
func (l *Limiter) used(now time.Time) int {
	l.expire(now)
	return l.running + max(len(l.grants), len(l.starts))
}

func (l *Limiter) expire(now time.Time) {
	l.grants.expire(now.Add(-l.cfg.window()))
	l.starts.expire(now.Add(-l.cfg.window()))
}

// allow sets this instance's part.
func (l *Limiter) allow(ctx context.Context, n int, until time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term == nil || !l.term.timer.Stop() {
		ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		l.term = &term{ctx, time.AfterFunc(l.cfg.Lease, cancel)}
	}
	l.term.timer.Reset(time.Until(until))
	l.allowed = n
	l.until = until
	l.notify()
}
