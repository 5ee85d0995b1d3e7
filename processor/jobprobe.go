package processor

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/storage"
)

// An API process publishes its jobs without an owner, and on most pools it cannot announce them. A worker would find
// each only with its next scan, half a second later on average. So after such a job, it probes for the next one with a
// single read of the unowned rows. Each empty probe lengthens the interval, to 25 ms after 130 ms, and to 90 ms after 2 s.
// The probes end when the scans are as frequent, and after about four minutes at the latest.
const (
	firstProbeInterval = 10 * time.Millisecond
	probeIntervalStep  = 2 * time.Millisecond
	lastProbeInterval  = time.Second
)

// slowProbe is the duration from which a pause also follows a probe that has found an announced job. Beside an old
// snapshot, each probe passes the dead rows of all earlier jobs, and announcements could keep a worker at that all the time.
const slowProbe = 10 * time.Millisecond

// scanAfterProbe lets an announced job reach its handler before the statements of a scan compete with it.
const scanAfterProbe = 5 * time.Millisecond

// jobProbe schedules those reads. The zero value makes none. Any goroutine may set announced; the rest belongs to the poller's.
type jobProbe struct {
	schedule  scanSchedule // its interval is 0 while only an announcement causes a probe
	announced atomic.Bool
}

// next returns when the next probe is due, if there is one.
func (p *jobProbe) next() (at time.Time, planned bool) {
	if p.announced.Load() {
		return p.schedule.earliest, true
	}
	return p.schedule.start, p.schedule.interval > 0
}

// restart is called after rows were found without an announcement.
func (p *jobProbe) restart() {
	p.schedule.interval = firstProbeInterval
	p.schedule.start = later(p.schedule.earliest, time.Now().Add(firstProbeInterval))
}

// slowDown lengthens the interval, and ends the probes once it has reached limit.
func (p *jobProbe) slowDown(limit time.Duration) {
	p.schedule.interval += probeIntervalStep
	if p.schedule.interval >= limit {
		p.schedule.interval = 0
	}
}

// Announced is called when another process has announced rows. It requests a probe, and then a scan for the rows that have
// a key or were transferred. The scan follows an empty probe at once, and otherwise after scanAfterProbe. It does not block.
func (d *Dispatcher) Announced() {
	d.scanOwed.Store(true)
	time.AfterFunc(scanAfterProbe, d.scanIfOwed)
	d.retry.jobs.announced.Store(true)
	notify.Signal(d.retry.wake)
}

func (d *Dispatcher) scanIfOwed() {
	if d.scanOwed.Swap(false) {
		d.Kick()
	}
}

// runsJobs implements NeedRetryConfig.RunsJobs.
func (d *Dispatcher) runsJobs() bool { return d.cfg.Local != nil && len(d.cfg.Local.Groups()) > 0 }

func (n *NeedRetry) runsJobs() bool { return n.cfg.RunsJobs != nil && n.cfg.RunsJobs() }

// mayProbe reports whether a probe may be made now. On a full pool, it would take a connection from a request.
func (n *NeedRetry) mayProbe() bool {
	return n.runsJobs() && (n.cfg.PoolIsFull == nil || !n.cfg.PoolIsFull())
}

// probeJobs takes the unowned rows of the outbox if a probe is due, and deducts them from the capacity.
func (n *NeedRetry) probeJobs(ctx context.Context, lease *engine.Lease, capacity []storage.Lane) error {
	p := &n.jobs
	begun := time.Now()
	if at, planned := p.next(); !planned || begun.Before(at) {
		return nil
	}
	announced := p.announced.Swap(false)
	if !announced {
		p.slowDown(min(n.cfg.PollInterval, lastProbeInterval))
	}
	var (
		rows int
		err  error
	)
	hasBacklog := n.unowned[queueKey{}] // takeUnowned has a cursor for that
	if !hasBacklog && n.mayProbe() {
		queue := storage.Lane{Limit: min(capacity[0].Limit, n.cfg.BatchSize)}
		rows, err = n.takeOver(ctx, lease, capacity, storage.Query{Lanes: []storage.Lane{queue}, Unowned: true})
	}
	if announced && rows == 0 {
		n.cfg.AnnouncedOther()
	}
	took := time.Since(begun)
	n.taking += took
	if announced && rows > 0 && took < slowProbe { // the announcer paces these
		took = 0
	}
	p.schedule.scanned(begun, took)
	if err != nil {
		p.schedule.interval = 0
	} else if rows > 0 && !announced {
		p.restart()
	}
	return err
}
