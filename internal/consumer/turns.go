package consumer

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/consumer/admission"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/storage"
)

// The ordinary polls take a subscription's rows in order of due time, so a flood or a bulk retry fills
// its capacity. A second poll, with a capacity of its own, fetches rows from further back: those of
// other tenants (tenants.go), those that arrived during a repair (arrivals.go), and probes for an open
// breaker (probes.go). The worker queue then lets them take turns.
// No row depends on the second poll for being handled at all.

const (
	minTurnPause = 10 * time.Millisecond
	// maxTurnPause is also the interval of the poll while it finds nothing.
	maxTurnPause = 400 * time.Millisecond
	// eagerFor is how long after a breaker has opened the search for probes may use half of the time.
	eagerFor = 10 * time.Second
)

// turns holds the rows in flight that the second poll has fetched. It is safe for concurrent use.
type turns struct {
	wake   chan struct{}
	asleep atomic.Bool // the poll waits for the subscription to have rows
	count  atomic.Int64

	mu      sync.Mutex
	tenants map[storage.ID]string
}

func (t *turns) enter(id storage.ID, tenant string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tenants[id] = tenant
	t.count.Store(int64(len(t.tenants)))
}

// leave may be called for any row, and reports whether it was one of these.
func (t *turns) leave(id storage.ID) (was bool) {
	if t.count.Load() == 0 {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, was = t.tenants[id]; was {
		delete(t.tenants, id)
		t.count.Add(-1)
		notify.Signal(t.wake)
	}
	return was
}

func (t *turns) ids() map[storage.ID]bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	ids := make(map[storage.ID]bool, len(t.tenants))
	for id := range t.tenants {
		ids[id] = true
	}
	return ids
}

func (t *turns) byTenant() map[string]int {
	t.mu.Lock()
	defer t.mu.Unlock()
	rows := map[string]int{}
	for _, tenant := range t.tenants {
		rows[tenant]++
	}
	return rows
}

// turnPoller is the second poll of a subscription.
type turnPoller struct {
	rt      *route
	tenants tenantCursor
	rounds  int

	samplers    []*sampler // the bus's own version is first
	nextSampler int
	received    int64 // route.received when a new message last had its turn before a sample
}

// run polls until take ends. While all workers are busy, it uses at most a tenth of the time.
func (p *turnPoller) run(take context.Context) {
	rt, c := p.rt, p.rt.group.c
	for {
		lease, err := c.cfg.Renewer.Wait(take)
		if err != nil {
			return
		}
		begun := time.Now()
		more, err := p.poll(take, lease)
		pause := max(time.Since(begun), time.Millisecond)
		if opened := rt.breaker.OpenSince(); !rt.pool.queue.Load(rt).Blocked || !opened.IsZero() && time.Since(opened) > eagerFor {
			pause = max(9*pause, minTurnPause)
		}
		if err != nil && take.Err() == nil && !lease.Over() {
			pause = maxTurnPause
			c.cfg.Log.StepFailed(take, "polling for messages behind a backlog", err, slog.String("group", rt.Group), slog.String("subscriber", rt.Name))
		}
		if !backoff.Sleep(take, min(pause, maxTurnPause)) {
			return
		}
		if !more {
			p.wait(take)
		}
	}
}

// wait returns when another poll may find something.
func (p *turnPoller) wait(take context.Context) {
	rt := p.rt
	hasTenants := rt.group.c.cfg.TenantHeader != ""
	rt.turns.asleep.Store(hasTenants) // first, so that a row which is queued meanwhile wakes it
	var again <-chan time.Time
	if rt.arrivals.count() > 0 || rt.breaker.IsOpen() || hasTenants && rt.pool.queue.Load(rt).Rows > 0 {
		rt.turns.asleep.Store(false)
		again = time.After(maxTurnPause)
	}
	select {
	case <-rt.turns.wake:
	case <-again:
	case <-take.Done():
	}
	rt.turns.asleep.Store(false)
}

// poll reports whether the next one should follow without waiting for a change.
func (p *turnPoller) poll(ctx context.Context, lease *engine.Lease) (more bool, err error) {
	if p.rt.Paused() {
		return false, nil
	}
	sources := []func(context.Context, *engine.Lease) (bool, error){p.pollArrivals, p.pollTenants}
	if p.rt.breaker.IsOpen() {
		p.releaseBacklog(ctx)
	}
	if p.maySample(ctx) {
		sources = append(sources, p.pollSamples)
	}
	ctx, cancel := context.WithTimeout(ctx, acceptTimeout)
	defer cancel()
	defer context.AfterFunc(lease.Context(), cancel)()
	if p.rt.freeTurns() > 0 { // they alternate in having the first choice
		p.rounds++
	}
	for i := range sources {
		again, failed := sources[(p.rounds+i)%len(sources)](ctx, lease)
		more = more || again
		err = errors.Join(err, failed)
	}
	return more, err
}

// freeTurns returns the unused capacity. With tenants, it is 0 until a poll by tenant is worthwhile,
// because arrivals would otherwise take each place as it becomes free.
func (rt *route) freeTurns() int {
	s := rt.snapshot()
	free := max(0, s.TurnCapacity()-s.Turns)
	if rt.group.c.cfg.TenantHeader != "" && !admission.WorthPolling(free, s.TurnCapacity()) {
		return 0
	}
	return free
}

// fetch starts those of the rows that are still available, if take adds them to the in-flight set. For a
// row with a key, it starts the head of that key. It returns the ids that it has started, and the keys
// that are in flight anywhere.
func (p *turnPoller) fetch(
	ctx context.Context, lease *engine.Lease, rows []storage.TenantRow, take func(*storage.Record) bool,
) (started map[storage.ID]bool, active map[string]bool, err error) {
	rt, c := p.rt, p.rt.group.c
	started = make(map[storage.ID]bool, len(rows))
	admit := func(lease *engine.Lease, recs []*storage.Record) {
		for _, rec := range recs {
			started[rec.ID] = true
			rt.earmarked.remove(rec.ID)
			rt.turns.enter(rec.ID, c.tenantOf(rec))
		}
		c.admit(lease, false, recs)
	}
	var own, unowned []storage.ID
	var keys []string
	seen := map[string]bool{}
	for _, r := range rows {
		switch {
		case seen[r.Key]:
		case r.Key != "":
			keys = append(keys, r.Key)
			seen[r.Key] = true
		case r.Owner == lease.Number():
			own = append(own, r.ID)
		default:
			unowned = append(unowned, r.ID)
		}
	}
	recs, err := p.read(ctx, lease, own, unowned)
	recs = slices.DeleteFunc(recs, func(rec *storage.Record) bool { return rec.Final || c.routeOf(rec) != rt || !take(rec) })
	admit(lease, recs)
	if err == nil && len(keys) > 0 {
		active, err = c.sharing.PollKeys(ctx, lease, rt.keyRoom(max(len(keys), rt.freeTurns())), keys, admit)
	}
	return started, active, err
}

// read loads rows without a key.
func (p *turnPoller) read(ctx context.Context, lease *engine.Lease, own, unowned []storage.ID) (recs []*storage.Record, err error) {
	c := p.rt.group.c
	var more []*storage.Record
	if len(own) > 0 {
		recs, _, err = lease.Due(ctx, storage.Query{IDs: own})
	}
	if len(unowned) > 0 && err == nil {
		if more, err = lease.TakeOver(ctx, storage.Query{IDs: unowned}); len(more) > 0 && c.sharing.TakenOver != nil {
			c.sharing.TakenOver(ctx, more)
		}
	}
	return append(recs, more...), err
}
