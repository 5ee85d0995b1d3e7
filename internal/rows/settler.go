package rows

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/internal/quiet"
	"github.com/capbus/gocap/storage"
)

// settleTimeout bounds one write; a database that hangs must not hang the
// engine, which tries again as long as the row is its own.
const settleTimeout = 10 * time.Second

// settleRetry is the longest wait between two writes of an outcome.
const settleRetry = time.Second

// settlement is an outcome to be stored, and what follows.
type settlement struct {
	row     *Row
	outcome storage.Outcome
	under   *Tenure // whose number is the owner's, as far as is known; nil: the row's
	early   bool    // another outcome of the row may follow: not to be in one batch with it
	logged  bool    // a failure to record it has been logged
	done    func(r *Row, o storage.Outcome, stored bool)
}

func (x settlement) end(stored bool) { x.done(x.row, x.outcome, stored) }

// settler writes outcomes in batches: what comes while one batch is written
// makes the next. It holds no more than the engine has in hand.
//
// What could not be written in time goes to late, one outcome at a time and in
// turns: a row that somebody has locked, such as a session of which its client
// knows nothing any more, must not keep all others from being written, however soon
// the database gives up waiting for the lock.
type settler struct {
	log      *quiet.Logger
	activity string // names its stage
	batch    int
	wake     chan struct{}
	late     *settler // nil: it is the one of those that are late
	// succeeded, unless nil, gets the successes of a batch, instead of the end of
	// each.
	succeeded func([]settlement)

	mu     sync.Mutex
	queue  []settlement
	closed bool // nothing more will come: run ends when the queue is empty
	ended  bool // run has ended: what comes all the same is not stored
}

func newSettler(log *quiet.Logger, batch int) *settler {
	return &settler{
		log: log, activity: "recording outcomes in", batch: batch, wake: make(chan struct{}, 1),
		late: &settler{log: log, activity: "recording overdue outcomes in", batch: 1, wake: make(chan struct{}, 1)},
	}
}

func (s *settler) add(xs ...settlement) {
	for i := range xs {
		if xs[i].under == nil {
			xs[i].under = xs[i].row.Tenure
		}
	}
	s.mu.Lock()
	ended := s.ended
	if !ended {
		s.queue = append(s.queue, xs...)
	}
	s.mu.Unlock()
	if ended {
		for _, x := range xs {
			x.end(false)
		}
		return
	}
	signal(s.wake)
}

func (s *settler) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	signal(s.wake)
}

func (s *settler) run(ctx context.Context) {
	defer s.end()
	if s.late != nil {
		var late sync.WaitGroup
		late.Go(func() { s.late.run(ctx) })
		defer late.Wait()
		defer s.late.close()
	}
	for {
		batch, closed := s.next()
		if len(batch) > 0 {
			s.write(ctx, batch)
			continue
		}
		if closed {
			return
		}
		select {
		case <-s.wake:
		case <-ctx.Done():
			return
		}
	}
}

// next takes the longest run of outcomes of one tenure and kind, up to a batch.
func (s *settler) next() (batch []settlement, closed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := 0
	for n < len(s.queue) && n < s.batch && s.queue[n].under == s.queue[0].under && s.queue[n].early == s.queue[0].early {
		n++
	}
	batch = s.queue[:n:n]
	if s.queue = s.queue[n:]; len(s.queue) == 0 {
		s.queue = nil
	}
	return batch, s.closed
}

// write stores a batch. It tries again until it is stored, or late, or ctx ends. Once
// the number is lost, as in any longer outage of the database, that holds for what
// was done: it must not be done again if nobody else has the row. Other outcomes are
// given up then.
func (s *settler) write(ctx context.Context, batch []settlement) {
	begun, works := time.Now(), false
	wait := backoff.Backoff{Min: 20 * time.Millisecond, Max: settleRetry}
	for len(batch) > 0 {
		part, long, over := batch, time.Since(begun) >= settleTimeout, batch[0].under.Over()
		if long && !works { // is the database away, or one of them in the way?
			i := rand.IntN(len(batch)) //nolint:gosec // any one
			batch[0], batch[i] = batch[i], batch[0]
			part = batch[:1]
		}
		stored, late := s.store(ctx, part)
		if stored {
			batch, works = batch[len(part):], true
			continue
		}
		if over {
			batch = slices.DeleteFunc(batch, func(x settlement) bool {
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

// store tries once; late: there was no answer in time.
func (s *settler) store(ctx context.Context, batch []settlement) (stored, late bool) {
	outcomes := make([]storage.Outcome, len(batch))
	for i, x := range batch {
		outcomes[i] = x.outcome
	}
	wctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	stage := batch[0].under.keeper.Stage(s.activity)
	stage.Begin()
	lost, err := batch[0].under.Settle(wctx, outcomes...)
	stage.End(err, settleRetry)
	if err != nil {
		s.logFailure(ctx, batch, err)
		return false, wctx.Err() != nil && ctx.Err() == nil
	}
	s.finish(batch, lost)
	return true, false
}

// logFailure names every message at least once; only repeats are rate limited.
func (s *settler) logFailure(ctx context.Context, batch []settlement, err error) {
	const msg = "outcomes not stored, trying again"
	ids, repeat := make([]string, len(batch)), true
	for i := range batch {
		ids[i], repeat = batch[i].row.messageID(), repeat && batch[i].logged
		batch[i].logged = true
	}
	attrs := []slog.Attr{slog.Int("rows", len(batch)), slog.Any("msg_ids", ids), slog.Any("err", err)}
	if repeat {
		s.log.Warn(ctx, msg, "", attrs...)
		return
	}
	s.log.Log.LogAttrs(ctx, slog.LevelWarn, msg, attrs...)
}

func (s *settler) finish(batch []settlement, lost []storage.ID) {
	var gone map[storage.ID]bool
	for _, id := range lost {
		if gone == nil {
			gone = make(map[storage.ID]bool, len(lost))
		}
		gone[id] = true
	}
	var done []settlement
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

// lost is told that the row is not that owner's any more. This process may have taken
// it over itself, under the number that it has now: what was done is stored then.
func (s *settler) lost(x settlement) {
	now := x.under.keeper.Current()
	if now == nil || !x.lasts() || !x.under.Over() {
		x.end(false)
		return
	}
	x.under = now
	s.add(x)
}

// lasts reports whether the outcome is that something was done.
func (x settlement) lasts() bool {
	return x.outcome.Kind == storage.Succeed || x.outcome.Kind == storage.CallbackDone
}

// end drops what is queued, and what still comes: the rows are due as before.
func (s *settler) end() {
	s.mu.Lock()
	rest := s.queue
	s.queue, s.ended = nil, true
	s.mu.Unlock()
	for _, x := range rest {
		x.end(false)
	}
}

// later puts outcomes back, behind others that are late.
func (s *settler) later(batch []settlement) {
	to := s.late
	if to == nil {
		to = s
	}
	for _, x := range batch {
		to.add(x)
	}
}

// signal wakes the reader of c, unless it is awake already.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
