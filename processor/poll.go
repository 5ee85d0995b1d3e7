package processor

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/util/backoff"
)

// pollTimeout bounds one reading of rows; a database that hangs must not hang
// the loop that reads.
const pollTimeout = 10 * time.Second

// pollContext is the context of one reading under a lease.
func pollContext(ctx context.Context, lease *engine.Lease) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	stop := context.AfterFunc(lease.Context(), cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// pollLoop calls round under each lease until ctx ends. It waits for as long as
// round returns, or until capacity is freed or it is woken.
func pollLoop(ctx context.Context, renewer *engine.Renewer, freed, wake <-chan struct{}, round func(context.Context, *engine.Lease) time.Duration) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		t, err := renewer.Wait(ctx)
		if err != nil {
			return
		}
		timer.Reset(round(ctx, t))
		select {
		case <-ctx.Done():
			return
		case <-t.Context().Done():
		case <-timer.C:
		case <-freed:
		case <-wake:
		}
	}
}

// scanSchedule decides when a poller scans its table from the start, and how long it waits
// after an error. A scan begins every interval or on request, but scans use at most a tenth
// of the time. Any goroutine may call kick; everything else belongs to the poller's.
//
// Index entries of completed rows remain until they are vacuumed, which makes a scan from the start
// slow. The polls in between continue from a cursor.
type scanSchedule struct {
	interval time.Duration
	backoff  backoff.Backoff

	start    time.Time     // when the next scan is due
	earliest time.Time     // a kick does not move the next scan before this
	took     time.Duration // the duration of the last scan
	skipping time.Duration // the part of took that went into skipping keys
	rest     time.Time     // after an error, no poll begins before this
	kicked   atomic.Bool
}

func newScanSchedule(interval, maxBackoff time.Duration) *scanSchedule {
	return &scanSchedule{interval: interval, backoff: backoff.Backoff{Min: 200 * time.Millisecond, Max: maxBackoff}}
}

// kick requests a scan as soon as one is allowed.
func (s *scanSchedule) kick() { s.kicked.Store(true) }

// due reports whether a scan may begin, and whether one was requested since the last call.
func (s *scanSchedule) due(now time.Time) (due, kicked bool) {
	if kicked = s.kicked.Swap(false); kicked && s.start.After(s.earliest) {
		s.start = s.earliest
	}
	return !now.Before(s.start), kicked
}

// scanned schedules the scan that follows a finished one.
func (s *scanSchedule) scanned(begun time.Time, took time.Duration) {
	s.earliest = begun.Add(took + 9*min(took, s.took)) // a single slow scan does not delay the next
	s.took = took
	s.start = later(s.earliest, begun.Add(s.interval))
}

// skipped follows scanned, and delays the next regular scan by the time that this one spent on
// skipping keys. It does not delay a requested scan.
func (s *scanSchedule) skipped(begun time.Time, took time.Duration) {
	s.start = later(s.start, begun.Add(skipPace*min(took, s.skipping)))
	s.skipping = took
}

// failed begins the wait after a failed poll, and returns its length.
func (s *scanSchedule) failed() time.Duration {
	s.rest = time.Now().Add(s.backoff.Next())
	return s.resting()
}

// resting returns what remains of the wait after a failed poll. It is not positive once that has passed.
func (s *scanSchedule) resting() time.Duration { return time.Until(s.rest) }

// pageFor returns how many rows or keys to read in order to fill a capacity. Some of
// them will be in flight already, here or in another instance.
func pageFor(capacity, batchSize int) int {
	if capacity <= 0 {
		return 0
	}
	return min(2*capacity+16, batchSize)
}
