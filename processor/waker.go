package processor

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/storage"
)

const (
	// Open transactions are probed so often at first, and less often with age.
	probeFirst, probeLast = 500 * time.Microsecond, 40 * time.Millisecond
	// After a transaction ends, its rows are fetched by id with this backoff. The end is
	// signalled when the commit begins, so the rows may appear later, or never.
	fetchFirst, fetchLast, fetchFor = 500 * time.Microsecond, 40 * time.Millisecond, time.Second
	// This slower backoff is for transactions whose end cannot be observed.
	blindFirst, blindLast, blindFor = 5 * time.Millisecond, 50 * time.Millisecond, 10 * time.Second

	// fetchGap is the least time from one poll to the next, so that under load one
	// poll finds several rows.
	fetchGap = 500 * time.Microsecond
	// After a small poll for several transactions, the gap is a multiple of its duration,
	// up to a limit. The larger batches save work at every later stage.
	busyGapFactor, busyGapLimit = 8, 6 * time.Millisecond

	maxWatched = 10000 // limits the watched transactions and pending fetches
)

// Waker passes a transaction's rows to the Dispatcher as soon as it commits. It is an
// optimization: NeedRetry finds what it misses within a PollInterval.
type Waker struct {
	renewer  *engine.Renewer
	d        *Dispatcher
	retry    *NeedRetry
	log      *ratelog.Logger
	wake     chan struct{}
	earliest time.Time // of the next poll

	mu      sync.Mutex
	open    openTxs
	fetches []*lookup
	probers int // goroutines in probeQueued
	closed  bool
}

// NewWaker returns a Waker that is idle until Run.
func NewWaker(renewer *engine.Renewer, d *Dispatcher, retry *NeedRetry, log *ratelog.Logger) *Waker {
	return &Waker{
		renewer: renewer, d: d, retry: retry, log: log, wake: make(chan struct{}, 1),
		open: openTxs{byKey: map[txKey]*openTx{}},
	}
}

// Committed registers rows that are committed. It does not block.
func (w *Waker) Committed(x Written) {
	w.scheduleFetch(x.lookup(), fetchFirst, fetchLast, fetchFor)
}

// scheduleFetch schedules fetching rows by id. Beyond the limit it leaves them to
// NeedRetry.
func (w *Waker) scheduleFetch(l lookup, first, maxWait, long time.Duration) {
	if len(l.keys) > 0 {
		w.d.order.expect(l.keys, first, maxWait, long)
	}
	if len(l.ids) == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return
	}
	if len(w.fetches) >= maxWatched {
		w.retry.Kick()
		return
	}
	now := time.Now()
	l.next = now
	l.ends = now.Add(long)
	l.wait = first
	l.maxWait = maxWait
	w.fetches = append(w.fetches, &l)
	notify.Signal(w.wake)
}

// Run works until ctx ends.
func (w *Waker) Run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		w.probe()
		w.poll(ctx)
		if wait, some := w.next(); some {
			timer.Reset(wait)
		} else {
			timer.Stop()
		}
		select {
		case <-timer.C:
		case <-w.wake:
		case <-ctx.Done():
			w.mu.Lock()
			w.closed = true
			w.open = openTxs{}
			w.fetches = nil
			w.mu.Unlock()
			return
		}
	}
}

// next returns the wait until the next probe or fetch, or false if there is none.
func (w *Waker) next() (wait time.Duration, some bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	wait = time.Hour
	if len(w.open.order) > 0 {
		wait = w.open.order[0].next.Sub(now)
	}
	if len(w.open.queue) > 0 {
		wait = min(wait, probeFirst)
	}
	for _, l := range w.fetches {
		wait = min(wait, max(l.next.Sub(now), w.earliest.Sub(now)))
	}
	return max(0, wait), len(w.open.order)+len(w.open.queue)+len(w.fetches) > 0
}

// poll runs the fetches that are due.
func (w *Waker) poll(ctx context.Context) {
	if time.Now().Before(w.earliest) {
		return // next comes back
	}
	lease := w.renewer.Current()
	if lease == nil {
		batch, _ := w.due(maxWatched)
		w.again(batch, nil)
		return
	}
	limit := min(w.d.free(), w.d.cfg.BatchSize)
	batch, missed := w.due(limit)
	if missed {
		w.retry.expectSkipped()
	}
	if len(batch) == 0 {
		return
	}
	begun, gap := time.Now(), fetchGap
	seen, err := w.admit(ctx, lease, batch)
	if len(batch) > 1 && len(seen) > 1 && len(seen) < limit/4 {
		gap = max(gap, min(busyGapFactor*time.Since(begun), busyGapLimit))
	}
	w.earliest = begun.Add(gap)
	if err != nil {
		w.log.StepFailed(ctx, "fetching committed messages", err)
		return
	}
	w.again(batch, seen)
}

// due takes the lookups whose time has come off the list, up to a limit of
// rows. Without capacity they are dropped; it reports whether there were some.
func (w *Waker) due(limit int) (batch []*lookup, missed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	n := 0
	bytes := 0
	maxBytes := engine.PollBytes(w.d.cfg.MaxInFlightBytes)
	rest := w.fetches[:0:0]
	for _, l := range w.fetches {
		if l.next.After(now) {
			rest = append(rest, l)
			continue
		}
		if limit <= 0 {
			missed = true
			continue
		}
		if maxIDs := min(limit, max(1, maxBytes/max(1, l.largest))); len(l.ids) > maxIDs {
			l.sample(maxIDs)
		}
		if n+len(l.ids) > limit || bytes > maxBytes {
			rest = append(rest, l)
			continue
		}
		batch = append(batch, l)
		n += len(l.ids)
		bytes += len(l.ids) * l.largest
	}
	w.fetches = rest
	return batch, missed
}

// admit passes committed rows to the Dispatcher, taking over those written under an
// earlier lease. Rows that have failed meanwhile wait for their retry.
func (w *Waker) admit(ctx context.Context, lease *engine.Lease, batch []*lookup) (map[storage.ID]bool, error) {
	var own, former []storage.ID
	for _, l := range batch {
		if l.owner == lease.Number() {
			own = append(own, l.ids...)
		} else {
			former = append(former, l.ids...)
		}
	}
	ctx, cancel := pollContext(ctx, lease)
	defer cancel()
	poll := w.d.executor.InFlight.Begin()
	defer poll.End()
	var recs []*storage.Record
	if len(own) > 0 {
		found, _, err := lease.Due(ctx, storage.Query{IDs: own})
		if err != nil {
			return nil, err
		}
		recs = append(recs, found...)
	}
	if len(former) > 0 {
		found, err := lease.TakeOver(ctx, storage.Query{IDs: former})
		if err != nil {
			return nil, err
		}
		recs = append(recs, found...)
	}
	seen := make(map[storage.ID]bool, len(recs))
	var admitted []*storage.Record
	skipped := false
	for _, rec := range recs {
		seen[rec.ID] = true
		switch {
		case rec.Status == storage.Failed:
		case !w.d.wants(rec):
			skipped = true
		case poll.Take(rec.ID):
			admitted = append(admitted, rec)
		}
	}
	w.d.Admit(lease, admitted)
	if skipped {
		w.retry.expectSkipped()
	}
	return seen, nil
}

// again puts back the lookups that have not seen all their rows. Where some of
// a sample are seen, all are committed.
func (w *Waker) again(batch []*lookup, seen map[storage.ID]bool) {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, l := range batch {
		left := slices.DeleteFunc(slices.Clone(l.ids), func(id storage.ID) bool { return seen[id] })
		if l.more && len(left) < len(l.ids) {
			w.retry.Kick()
			continue
		}
		l.ids = left
		if len(l.ids) == 0 || now.After(l.ends) || w.closed {
			continue
		}
		l.next = now.Add(l.wait)
		l.wait = min(2*l.wait, l.maxWait)
		w.fetches = append(w.fetches, l)
	}
}

const (
	maxTxIDs = 1000 // ids remembered per transaction
	sampled  = 16   // ids kept of a larger transaction
)

// Written is what one Publish wrote into a transaction.
type Written struct {
	Owner   int64        // the owner ID of the rows
	IDs     []storage.ID // of rows without a key
	Keys    []string     // of the others
	Largest int          // the most bytes of headers and body in one of IDs; 0 if unknown
}

func (x Written) lookup() lookup {
	return lookup{owner: x.Owner, ids: x.IDs, keys: x.Keys, largest: x.Largest}
}

// lookup holds rows of one owner ID that may have been committed.
type lookup struct {
	owner         int64
	ids           []storage.ID
	keys          []string
	largest       int
	more          bool // ids are a sample: when one shows, the table is scanned
	next, ends    time.Time
	wait, maxWait time.Duration
}

// add remembers what else was written; of too many ids, a sample with the latest
// in it: what was published first may have been rolled back to a savepoint. Keys
// beyond the first ones are found by the scan of all keys.
func (l *lookup) add(x Written) {
	if capacity := maxTxIDs - len(l.keys); capacity > 0 {
		l.keys = append(l.keys, x.Keys[:min(capacity, len(x.Keys))]...)
	}
	ids := x.IDs
	l.largest = max(l.largest, x.Largest)
	switch {
	case len(ids) == 0:
	case l.more:
		l.ids[len(l.ids)-1] = ids[len(ids)-1]
	case len(l.ids)+len(ids) <= maxTxIDs:
		l.ids = append(l.ids, ids...)
	default:
		l.ids = slices.Concat(l.ids, ids)
		l.sample(sampled)
	}
}

// sample keeps at most that many of the ids, from the first to the last. A scan
// at the end of the transaction would not do: its end may show before its rows.
func (l *lookup) sample(limit int) {
	n := min(limit, sampled)
	if n >= len(l.ids) {
		return
	}
	ids := make([]storage.ID, n)
	for i := range ids {
		ids[n-1-i] = l.ids[len(l.ids)-1-i*(len(l.ids)-1)/max(1, n-1)]
	}
	l.ids = ids
	l.more = true
}
