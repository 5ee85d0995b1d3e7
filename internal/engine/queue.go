package engine

import (
	"container/list"
	"context"
	"math"
	"slices"
	"sync"
	"time"
)

// Queue holds in-flight rows until a worker is free, in one line per key. The line with
// the fewest runs goes next, so a slow one cannot keep all workers. Equal lines take
// turns, and retries alternate with first attempts, so nothing starves.
// Rows recovered from a crash go first: the gate lets only a few pass, and the
// others wait for them. It is safe for concurrent use.
type Queue[K comparable] struct {
	limit func(K) int
	// MaxBytes, if set before the first use, bounds the size of a run of several rows.
	MaxBytes func(K) int64
	// Batching, if set before the first use, makes lines gather their rows. Next then takes a
	// batch of such a line, whatever its n.
	Batching func(K) Batching

	mu    sync.Mutex
	some  *sync.Cond
	lines map[K]*line[K]
	ring  *list.List // lines that have rows
	held  int        // running calls of Together
	alarm time.Time  // when the workers are woken for a line that gathers
}

type line[K comparable] struct {
	key          K
	batching     Batching
	rows         int    // that wait, including those behind others
	bytes        int64  // of those
	suspects     []*Row // recovered from a crash
	fresh, again []*Row
	turn         bool // a retry goes next
	running      int
	reserved     int           // those of running that have yet to call Take
	moved        time.Time     // when a run last ended, or began with no other running
	slot         *list.Element // in the ring; nil: no rows wait
}

// NewQueue returns an empty queue. limit returns how many runs a key may have at
// once.
func NewQueue[K comparable](limit func(K) int) *Queue[K] {
	q := &Queue[K]{limit: limit, lines: map[K]*line[K]{}, ring: list.New()}
	q.some = sync.NewCond(&q.mu)
	return q
}

// Add puts a row at the end of a line.
func (q *Queue[K]) Add(key K, r *Row) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[key]
	if l == nil {
		l = &line[K]{key: key}
		q.lines[key] = l
	}
	if q.Batching != nil {
		l.batching = q.Batching(key)
	}
	if l.count(r, 1); l.batching.Wait > 0 {
		r.arrived = time.Now().Add(-r.Age)
	}
	if r.claim >= suspect {
		l.suspects = append(l.suspects, r)
	} else if r.Retries > 0 {
		l.again = append(l.again, r)
	} else {
		l.fresh = append(l.fresh, r)
	}
	if l.slot == nil {
		l.slot = q.ring.PushBack(l)
	}
	if q.held == 0 {
		q.some.Signal()
	}
}

// Together runs add, and only then wakes a worker for each line, so that the rows which it adds
// are taken as whole batches.
func (q *Queue[K]) Together(add func()) {
	q.mu.Lock()
	q.held++
	q.mu.Unlock()
	add()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.held--; q.held > 0 {
		return // the last of the overlapping calls wakes them
	}
	for range q.ring.Len() {
		q.some.Signal()
	}
}

// Next waits for rows and takes up to n of one line and one lease. The run
// that begins so ends with Done. It reports false when ctx has ended.
func (q *Queue[K]) Next(ctx context.Context, n int) (key K, rs []*Row, ok bool) {
	q.mu.Lock()
	if l := q.begin(ctx); l != nil {
		key, rs, ok = l.key, q.take(l, n), true
	}
	q.mu.Unlock()
	began(rs...)
	return key, rs, ok
}

// Reserve is like Next for one row or batch, but leaves the rows in the queue until Take. lease is that
// of the row whose turn it is.
func (q *Queue[K]) Reserve(ctx context.Context) (key K, lease *Lease, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.begin(ctx)
	if l == nil {
		return key, nil, false
	}
	l.reserved++
	q.wakeNext()
	return l.key, (*l.source())[0].Lease, true
}

// Take is called once after Reserve. It returns no rows if they have gone meanwhile.
func (q *Queue[K]) Take(key K) (rs []*Row) {
	q.mu.Lock()
	l := q.lines[key]
	if l.reserved--; l.slot != nil && !q.gathering(l) {
		rs = q.take(l, 1)
	}
	q.mu.Unlock()
	began(rs...)
	return rs
}

// begin waits for a line that can start a run, and returns nil when ctx has ended. q.mu must be held.
func (q *Queue[K]) begin(ctx context.Context) *line[K] {
	l := q.free()
	if l == nil {
		defer context.AfterFunc(ctx, q.wakeAll)()
	}
	for ; l == nil && ctx.Err() == nil; l = q.free() {
		q.some.Wait()
	}
	if ctx.Err() != nil {
		q.some.Signal() // pass on a wake-up that was meant for this call
		return nil
	}
	if l.running++; l.running == 1 {
		l.moved = time.Now()
	}
	q.ring.MoveToBack(l.slot)
	return l
}

// wakeNext wakes another worker, because Together has woken only one for each line.
func (q *Queue[K]) wakeNext() {
	if q.Batching != nil && q.free() != nil {
		q.some.Signal()
	}
}

func (q *Queue[K]) wakeAll() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.some.Broadcast()
}

func (q *Queue[K]) maxBytes(key K) int64 {
	if q.MaxBytes == nil {
		return math.MaxInt64
	}
	return q.MaxBytes(key)
}

func (q *Queue[K]) take(l *line[K], n int) (rs []*Row) {
	if l.batching.Size > 0 {
		rs = l.takeBatch(q.maxBytes(l.key))
	} else {
		rs = l.take(n, q.maxBytes(l.key))
	}
	if len(l.suspects)+len(l.fresh)+len(l.again) == 0 {
		q.ring.Remove(l.slot)
		l.slot = nil
	}
	q.wakeNext()
	return rs
}

func (q *Queue[K]) free() *line[K] {
	var first *line[K]
	for e := q.ring.Front(); e != nil; e = e.Next() {
		l := e.Value.(*line[K])
		if l.running >= max(1, q.limit(l.key)) || l.rows <= l.reserved*max(1, l.batching.Size) || q.gathering(l) {
			continue
		}
		if len(l.suspects) > 0 {
			return l
		}
		if first == nil || l.running < first.running {
			first = l
		}
	}
	return first
}

func (l *line[K]) take(n int, maxBytes int64) []*Row {
	rs := make([]*Row, 0, min(n, len(l.suspects)+len(l.fresh)+len(l.again)))
	for len(rs) < n {
		from := l.source()
		if len(*from) == 0 || len(rs) > 0 && (*from)[0].Lease != rs[0].Lease {
			break
		}
		if maxBytes -= Size((*from)[0].Record); maxBytes < 0 && len(rs) > 0 {
			break
		}
		rs, l.turn = append(rs, l.pop(from)), !l.turn
	}
	return rs
}

// source returns the list whose turn it is.
func (l *line[K]) source() *[]*Row {
	switch {
	case len(l.suspects) > 0:
		return &l.suspects
	case len(l.fresh) == 0 || l.turn && len(l.again) > 0:
		return &l.again
	}
	return &l.fresh
}

func (l *line[K]) pop(from *[]*Row) *Row {
	r := (*from)[0]
	(*from)[0] = nil
	if *from = (*from)[1:]; len(*from) == 0 {
		*from = nil
	}
	l.count(r, -1)
	return r
}

func (l *line[K]) count(r *Row, sign int) {
	rows, bytes := r.weight()
	l.rows, l.bytes = l.rows+sign*rows, l.bytes+int64(sign)*bytes
}

// Done ends a run that Next began.
func (q *Queue[K]) Done(key K) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[key]
	l.running--
	l.moved = time.Now()
	if l.running == 0 && l.slot == nil {
		delete(q.lines, key)
	}
	q.some.Signal()
}

// Empty takes all rows that wait.
func (q *Queue[K]) Empty() []*Row {
	q.mu.Lock()
	defer q.mu.Unlock()
	var rs []*Row
	for e := q.ring.Front(); e != nil; e = q.ring.Front() {
		l := e.Value.(*line[K])
		rs = append(append(append(rs, l.suspects...), l.fresh...), l.again...)
		l.suspects, l.fresh, l.again, l.slot, l.rows, l.bytes = nil, nil, nil, nil, 0, 0
		q.ring.Remove(e)
		if l.running == 0 {
			delete(q.lines, l.key)
		}
	}
	return rs
}

// Load describes a line.
type Load struct {
	Rows    int           // waiting rows, and as many as the running workers can hold
	Bytes   int64         // of the waiting rows
	Stalled time.Duration // how long it has had runs without completing one
	Others  int           // other lines that have rows
}

// Load returns the state of a line.
func (q *Queue[K]) Load(key K) Load {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[key]
	if l == nil {
		return Load{Others: len(q.lines)}
	}
	load := Load{Rows: l.rows + (l.running-l.reserved)*max(1, l.batching.Size), Bytes: l.bytes, Others: len(q.lines) - 1}
	if l.running > 0 {
		load.Stalled = time.Since(l.moved)
	}
	return load
}

// Trim takes n waiting rows of a lease off the end of a line, in whole runs, first attempts
// before retries. Rows recovered from a crash stay if they have a slot of the gate.
func (q *Queue[K]) Trim(key K, lease *Lease, n int) (rs []*Row) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[key]
	if l == nil || l.slot == nil {
		return nil
	}
	for _, from := range []*[]*Row{&l.fresh, &l.again} {
		for i := len(*from) - 1; i >= 0 && len(rs) < n; i-- {
			if r := (*from)[i]; r.Lease == lease {
				l.count(r, -1)
				rs, *from = append(rs, r.Run()...), slices.Delete(*from, i, i+1)
			}
		}
	}
	if len(l.suspects)+len(l.fresh)+len(l.again) == 0 {
		q.ring.Remove(l.slot)
		if l.slot = nil; l.running == 0 {
			delete(q.lines, key)
		}
	}
	return rs
}
