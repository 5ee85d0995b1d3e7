package engine

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/storage"
)

// recordTimeout bounds one write of outcomes.
const recordTimeout = 10 * time.Second

// recordRetry is the longest wait between two writes of an outcome.
const recordRetry = time.Second

// completion is an outcome to store and the function to call afterwards.
type completion struct {
	row     *Row
	outcome storage.Outcome
	under   *Lease // the lease believed to own the row; defaults to the row's
	early   bool   // another outcome of the row may follow, in a later batch
	logged  bool   // a failure to record it has been logged
	done    func(r *Row, o storage.Outcome, stored bool)
}

func (x completion) end(stored bool) { x.done(x.row, x.outcome, stored) }

// recorder writes outcomes in batches. Those that arrive during a write form the next
// batch.
//
// Outcomes that cannot be written in time move to late, which writes them one by one,
// so that a locked row does not block the others.
type recorder struct {
	log      *ratelog.Logger
	activity string // names its stage
	batch    int
	enough   int // see Config.Gather
	inFlight *InFlight
	wake     chan struct{}
	late     *recorder // nil in the late recorder itself
	// succeeded, if set, receives a batch's successes in place of their done functions.
	succeeded func([]completion)

	mu        sync.Mutex
	queue     []completion
	lastBatch int       // its size, which the next one probably has too
	gathering gathering // what was queued since the queue was last empty
	closed    bool      // nothing more will come: run ends when the queue is empty
	ended     bool      // run has returned; further outcomes are dropped
}

func newRecorder(log *ratelog.Logger, batch int) *recorder {
	return &recorder{
		log: log, activity: "recording outcomes in", batch: batch, wake: make(chan struct{}, 1),
		late: &recorder{log: log, activity: "recording overdue outcomes in", batch: 1, wake: make(chan struct{}, 1)},
	}
}

func (s *recorder) add(xs ...completion) {
	for i := range xs {
		if xs[i].under == nil {
			xs[i].under = xs[i].row.Lease
		}
	}
	s.mu.Lock()
	ended := s.ended
	if !ended {
		if s.queue == nil {
			s.queue = make([]completion, 0, s.lastBatch)
		}
		s.queue = append(s.queue, xs...)
		for _, x := range xs {
			s.gathering.add(x)
		}
	}
	s.mu.Unlock()
	if ended {
		for _, x := range xs {
			x.end(false)
		}
		return
	}
	notify.Signal(s.wake)
}

func (s *recorder) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	notify.Signal(s.wake)
}

func (s *recorder) run(ctx context.Context) {
	defer s.end()
	if s.late != nil {
		var late sync.WaitGroup
		late.Go(func() { s.late.run(ctx) })
		defer late.Wait()
		defer s.late.close()
	}
	var bulk sync.WaitGroup
	defer bulk.Wait()
	writes := make(chan struct{}, maxWrites) // has an element for each running write
	var took time.Duration
	for {
		s.gather(took)
		writes <- struct{}{}
		busy := len(writes) > 1 // before next, because that write may queue outcomes again
		batch, closed := s.next()
		if isBulk(batch) {
			bulk.Go(func() {
				s.write(ctx, batch)
				<-writes
				notify.Signal(s.wake)
			})
			continue
		}
		begun := time.Now()
		s.write(ctx, batch)
		<-writes
		switch {
		case len(batch) > 0:
			took = time.Since(begun)
			continue
		case closed && !busy:
			return
		}
		select {
		case <-s.wake:
		case <-ctx.Done():
			return
		}
	}
}

// maxWrites is the number of batches that are written at once.
const maxWrites = 2

// minBulk is the number of successes from which one statement keeps a database core busy for
// long enough to be worth a second one beside it.
const minBulk = 200

// isBulk reports whether a batch is written concurrently with the next ones. Successes are
// the last outcomes of their rows, so later batches may overtake them, unless they continue a run.
func isBulk(batch []completion) bool {
	return len(batch) >= minBulk &&
		!slices.ContainsFunc(batch, func(x completion) bool { return x.early || x.row.inRun || x.outcome.Kind != storage.Succeed })
}

// next takes the longest run of outcomes of one lease and kind, up to a batch.
func (s *recorder) next() (batch []completion, closed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := 0
	for n < len(s.queue) && n < s.batch && s.queue[n].under == s.queue[0].under && s.queue[n].early == s.queue[0].early {
		n++
	}
	batch = s.queue[:n:n]
	if n > 0 {
		s.lastBatch = n
	}
	if s.queue = s.queue[n:]; len(s.queue) == 0 {
		s.queue = nil
		s.gathering = gathering{}
	}
	return batch, s.closed
}

// write retries a batch until it is stored, is late, or ctx ends. After the lease is
// lost it keeps only completed work, which must not be repeated.
//
// It drops failures then, because the database outage that cost the lease has probably caused them.
// Another instance can still take a row over before its success is stored, and then repeats it.
func (s *recorder) write(ctx context.Context, batch []completion) {
	begun, works := time.Now(), false
	wait := backoff.Backoff{Min: 20 * time.Millisecond, Max: recordRetry}
	for len(batch) > 0 {
		part := batch
		long := time.Since(begun) >= recordTimeout
		over := batch[0].under.Over()
		if long && !works { // try one row, to distinguish an outage from a blocked row
			i := rand.IntN(len(batch)) //nolint:gosec // any one
			batch[0], batch[i] = batch[i], batch[0]
			part = batch[:1]
		}
		stored, late := s.store(ctx, part)
		if stored {
			batch = batch[len(part):]
			works = true
			continue
		}
		if over {
			batch = slices.DeleteFunc(batch, func(x completion) bool {
				if !x.lasts() {
					x.end(false)
				}
				return !x.lasts()
			})
		}
		if late || long && (works || len(batch) == 1) {
			s.later(batch)
			return
		}
		if !wait.Sleep(ctx) {
			for _, x := range batch {
				x.end(false)
			}
			return
		}
	}
}

// store tries once. late means that the write timed out.
func (s *recorder) store(ctx context.Context, batch []completion) (stored, late bool) {
	outcomes := make([]storage.Outcome, len(batch))
	for i, x := range batch {
		outcomes[i] = x.stored()
	}
	wctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	stage := batch[0].under.renewer.Stage(s.activity)
	stage.Begin()
	lost, err := batch[0].under.Settle(wctx, outcomes...)
	stage.End(err, recordRetry)
	if err != nil {
		s.logFailure(ctx, batch, err)
		return false, wctx.Err() != nil && ctx.Err() == nil
	}
	s.finish(batch, lost)
	return true, false
}

// logFailure names every message at least once; only repeats are rate limited.
func (s *recorder) logFailure(ctx context.Context, batch []completion, err error) {
	const msg = "outcomes not stored, trying again"
	ids, repeat := make([]string, len(batch)), true
	for i := range batch {
		ids[i] = batch[i].row.messageID()
		repeat = repeat && batch[i].logged
		batch[i].logged = true
	}
	attrs := []slog.Attr{slog.Int("rows", len(batch)), slog.Any("msg_ids", ids), slog.Any("err", err)}
	if repeat {
		s.log.Warn(ctx, msg, "", attrs...)
		return
	}
	s.log.Log.LogAttrs(ctx, slog.LevelWarn, msg, attrs...)
}

func (s *recorder) finish(batch []completion, lost []storage.ID) {
	var gone map[storage.ID]bool
	for _, id := range lost {
		if gone == nil {
			gone = make(map[storage.ID]bool, len(lost))
		}
		gone[id] = true
	}
	done := batch[:0:len(batch)] // it is not used again
	for _, x := range batch {
		switch {
		case gone[x.outcome.ID]:
			s.lost(x)
		case x.outcome.Kind == storage.Succeed && s.succeeded != nil:
			done = append(done, x)
		default:
			x.end(true)
		}
	}
	if len(done) > 0 {
		s.succeeded(done)
	}
}

// lost handles a row that has another owner. If that is this process under its new
// lease, completed work is stored under that lease.
func (s *recorder) lost(x completion) {
	now := x.under.renewer.Current()
	if now == nil || !x.lasts() || !x.under.Over() {
		x.end(false)
		return
	}
	x.under = now
	s.add(x)
}

// lasts reports whether the outcome is completed work.
func (x completion) lasts() bool {
	return x.outcome.Kind == storage.Succeed || x.outcome.Kind == storage.CallbackDone
}

// end drops queued and future outcomes. Their rows stay due.
func (s *recorder) end() {
	s.mu.Lock()
	rest := s.queue
	s.queue = nil
	s.ended = true
	s.mu.Unlock()
	for _, x := range rest {
		x.end(false)
	}
}

// later moves outcomes to the end of the late queue.
func (s *recorder) later(batch []completion) {
	to := s.late
	if to == nil {
		to = s
	}
	for _, x := range batch {
		to.add(x)
	}
}
