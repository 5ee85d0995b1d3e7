// Package circuit is the circuit breaker of one subscription in one instance.
package circuit

import (
	"slices"
	"sync"
	"time"
)

const (
	// While a breaker is open, a tenant with fewer than tenantProbes failures is probed without a wait,
	// because the fault may be another tenant's. Each opening allows spareProbes such probes, and
	// as many more for tenants whose last message has succeeded, which failing tenants cannot use up.
	tenantProbes, spareProbes = 3, 30
	// steadyProbes is how many probes do not double the wait, if the breaker had closed less than
	// MaxInterval before it opened. The partner is then probably up, and most of the backlog is bad.
	steadyProbes = 60
	// maxExcuses is how often a message of an outage may fail after another's success before it is
	// taken to be at fault itself. The partner may have recovered only briefly.
	maxExcuses = 2
	// maxRemembered bounds the failed messages, and the tenants, that a breaker remembers.
	maxRemembered = 50_000
	// idleAfter is how long a probe must find no message before the breaker may close without one.
	idleAfter = 2 * time.Minute
)

// Config configures a Breaker. All fields must be positive.
type Config struct {
	// The breaker opens when Failures of the last Window messages have failed.
	Window, Failures int
	// The wait between probes doubles from Interval to MaxInterval.
	Interval, MaxInterval time.Duration
}

// Message identifies a message.
type Message struct {
	ID     [16]byte
	Tenant string
}

// Tick orders the events of a breaker, which a coarse clock could not.
type Tick uint64

// Breaker is safe for concurrent use. A nil Breaker is always closed.
type Breaker struct {
	cfg Config
	due func()

	mu        sync.Mutex
	tick      Tick
	succeeded Tick      // when the latest successful attempt began
	recovered Tick      // when a message of an outage last succeeded
	closed    time.Time // when a success last closed it
	recent    []result
	failed    map[[16]byte]failures
	healthy   map[string]bool // tenants whose last message has succeeded
	open      *opening        // nil while closed
}

type result struct {
	Message

	failed bool
}

// failures is the history of a message that has failed.
type failures struct {
	first, last Tick
	outage      bool // it has helped to open the breaker, or has failed while that was open
	excuses     int  // see maxExcuses
}

// opening is the state of an open breaker.
type opening struct {
	since      time.Time
	tick       Tick
	next       time.Time // of the next scheduled probe
	interval   time.Duration
	steady     int // see steadyProbes
	timer      *time.Timer
	spare      int
	forHealthy int            // spare probes for healthy tenants
	used       map[string]int // by tenant: failures at the opening, plus spare probes
}

// New returns a closed breaker. It calls due, on another goroutine, when a probe may start.
func New(cfg Config, due func()) *Breaker {
	return &Breaker{cfg: cfg, due: due, failed: map[[16]byte]failures{}, healthy: map[string]bool{}}
}

// OpenSince returns when the breaker opened, or zero if it is closed.
func (b *Breaker) OpenSince() (since time.Time) {
	b.ifOpen(func(o *opening) { since = o.since })
	return since
}

// IsOpen reports whether only probes may start.
func (b *Breaker) IsOpen() bool { return !b.OpenSince().IsZero() }

func (b *Breaker) ifOpen(f func(*opening)) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open != nil {
		f(b.open)
	}
}

// Allows reports whether a message of the tenant may start.
func (b *Breaker) Allows(tenant string) bool {
	allows := true
	b.ifOpen(func(o *opening) {
		allows = o.hasSpare(tenant) || b.hasHealthyProbe(tenant) || !time.Now().Before(o.next)
	})
	return allows
}

// OnlyScheduled reports whether the breaker is open and no tenant can be probed without a wait.
func (b *Breaker) OnlyScheduled() (only bool) {
	b.ifOpen(func(o *opening) { only = o.spare == 0 && (o.forHealthy == 0 || len(b.healthy) == 0) })
	return only
}

func (o *opening) hasSpare(tenant string) bool { return o.spare > 0 && o.used[tenant] < tenantProbes }

func (b *Breaker) hasHealthyProbe(tenant string) bool {
	return b.open.forHealthy > 0 && b.healthy[tenant]
}

// Probe is the right to make one attempt while a breaker is open.
type Probe struct {
	opening    *opening
	tenant     string
	interval   time.Duration // before the probe; 0 for a spare one
	forHealthy bool
}

// TakeProbe uses up the probe that Allows has offered. It returns nil if the breaker is closed.
func (b *Breaker) TakeProbe(tenant string) (p *Probe) {
	b.ifOpen(func(o *opening) {
		p = (&Probe{opening: o, tenant: tenant})
		if o.hasSpare(tenant) {
			o.spare--
			o.used[tenant]++
			return
		}
		if p.forHealthy = b.hasHealthyProbe(tenant); p.forHealthy {
			o.forHealthy--
			delete(b.healthy, tenant)
			return
		}
		p.interval = o.interval
		if o.steady > 0 {
			o.steady--
		} else {
			o.interval += min(o.interval, b.cfg.MaxInterval-o.interval)
		}
		o.next = time.Now().Add(o.interval)
		o.timer.Reset(o.interval)
	})
	return p
}

// Return gives back a probe that has neither failed nor succeeded, so that the next message can use it.
func (b *Breaker) Return(p *Probe) {
	b.ifOpen(func(o *opening) {
		switch {
		case o != p.opening:
		case p.forHealthy:
			o.forHealthy++
			b.healthy[p.tenant] = true
		case p.interval == 0:
			o.spare++
			o.used[p.tenant]--
		default:
			o.next = time.Now()
			o.interval = p.interval
		}
	})
}

// Advance brings the next probe forward, and returns the time until it. That is 0 for a closed breaker.
func (b *Breaker) Advance(d time.Duration) (in time.Duration) {
	b.ifOpen(func(o *opening) {
		o.next = o.next.Add(-d)
		in = time.Until(o.next)
		if d > 0 {
			o.timer.Reset(in)
		}
	})
	return in
}

// Start is the state of a breaker when an attempt began.
type Start struct{ tick, succeeded Tick }

// Begin is called at the start of an attempt, and returns the argument for Succeeded and Failed.
func (b *Breaker) Begin() Start {
	if b == nil {
		return Start{}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.tick++
	return Start{b.tick, b.succeeded}
}

// Succeeded records a success, and reports whether that has closed the breaker. An attempt that began
// before the opening says nothing about the fault.
func (b *Breaker) Succeeded(m Message, start Start) (closed bool) {
	begun := start.tick
	b.mu.Lock()
	defer b.mu.Unlock()
	b.succeeded = max(b.succeeded, begun)
	if b.failed[m.ID].outage {
		b.recovered = max(b.recovered, begun)
	}
	delete(b.failed, m.ID)
	if closed = b.open != nil && begun > b.open.tick; closed {
		b.closed = time.Now()
		b.close()
	}
	if b.open == nil {
		makeSpace(b.healthy)
		b.healthy[m.Tenant] = true
	}
	b.add(result{Message: m})
	return closed
}

// Failed records a failure. It reports whether that counts as an attempt, and whether it has opened the
// breaker. A message's last attempt counts only if another message has succeeded between its previous
// one and this one, so that an outage fails nothing permanently even if too few messages arrive to open the breaker.
func (b *Breaker) Failed(m Message, start Start, last bool) (counts, opened bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.tick++
	delete(b.healthy, m.Tenant)
	before := b.history(m)
	b.failed[m.ID] = failures{before.first, b.tick, before.outage || b.open != nil, before.excuses}
	if b.open == nil && b.succeeded < before.first { // otherwise the message itself is probably at fault
		b.add(result{m, true})
		opened = b.openIfFailing()
	}
	counts = b.open == nil && (!last || start.succeeded > before.last)
	if counts && last {
		delete(b.failed, m.ID)
	} else if last && b.open == nil && b.succeeded > before.last { // the outage may have ended during this attempt, so the next one decides
		b.failed[m.ID] = before
	}
	return counts, opened
}

// history returns the earlier failures of a message, without those that an outage explains.
func (b *Breaker) history(m Message) failures {
	f, known := b.failed[m.ID]
	switch {
	case !known:
		makeSpace(b.failed)
	case f.outage && b.recovered > f.last:
		f = failures{}
	case f.outage && b.succeeded > f.last && f.excuses < maxExcuses:
		f.excuses++
	default:
		return f
	}
	f.first = b.tick
	f.last = b.tick
	return f
}

// makeSpace forgets an arbitrary entry if too many are remembered. That only delays a permanent failure or a probe.
func makeSpace[K comparable, V any](entries map[K]V) {
	if len(entries) < maxRemembered {
		return
	}
	for key := range entries {
		delete(entries, key)
		break
	}
}

// add keeps one result per message, so that the retries of a few messages cannot open the breaker.
func (b *Breaker) add(r result) {
	b.recent = append(slices.DeleteFunc(b.recent, func(old result) bool { return old.ID == r.ID }), r)
	b.recent = slices.Delete(b.recent, 0, max(0, len(b.recent)-b.cfg.Window))
}

func (b *Breaker) openIfFailing() bool {
	total, byTenant := 0, map[string]int{}
	for _, r := range b.recent {
		if r.failed {
			total++
			byTenant[r.Tenant]++
		}
	}
	if total < b.cfg.Failures {
		return false
	}
	for _, r := range b.recent {
		if f, known := b.failed[r.ID]; known {
			f.outage = true
			b.failed[r.ID] = f
		}
	}
	now := time.Now()
	b.open = &opening{
		since: now, tick: b.tick, next: now.Add(b.cfg.Interval), interval: b.cfg.Interval,
		timer: time.AfterFunc(b.cfg.Interval, b.due), spare: spareProbes, forHealthy: spareProbes, used: byTenant,
	}
	if now.Sub(b.closed) < b.cfg.MaxInterval {
		b.open.steady = steadyProbes
	}
	return true
}

// CloseIfIdle closes a breaker whose probe is long overdue, and reports whether it has. The caller
// must have no message that waits or runs: other instances or an operator have then taken them all.
func (b *Breaker) CloseIfIdle() (closed bool) {
	b.ifOpen(func(o *opening) {
		if closed = time.Since(o.next) >= idleAfter; closed {
			b.close()
		}
	})
	return closed
}

func (b *Breaker) close() {
	b.open.timer.Stop()
	b.open = nil
	b.recent = b.recent[:0]
}
