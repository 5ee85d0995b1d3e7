package engine

import (
	"time"

	"github.com/capbus/gocap/storage"
)

// A small write costs the database almost as much as a larger one, so successes wait
// briefly for more. The wait is a multiple of the last write's duration, up to a limit.
// A crash during the wait repeats those messages.
const (
	gatherFactor, gatherLimit = 8, 10 * time.Millisecond
	// A success with a key delays the next row of that key.
	keyedGatherFactor, keyedGatherLimit = 2, 2 * time.Millisecond
	// gatherBytes ends the wait, because the rows count against the in-flight bytes.
	gatherBytes = 256 << 10
)

// gathering describes the outcomes that wait for the next write.
type gathering struct {
	since         time.Time
	rows          int
	bytes         int64
	keyed, urgent bool
}

func (g *gathering) add(x completion) {
	g.rows++
	if g.rows == 1 {
		g.since = time.Now()
	}
	g.bytes += Size(x.row.Record)
	g.keyed = g.keyed || x.row.Key != ""
	g.urgent = g.urgent || x.outcome.Kind != storage.Succeed || x.row.claim >= suspect || g.bytes >= gatherBytes
}

// wait returns how much longer to gather. enough is the number of outcomes that are
// worth a write.
func (g *gathering) wait(lastWrite time.Duration, enough, inFlight int) time.Duration {
	switch {
	case g.rows == 0 || g.rows >= enough || g.urgent || g.keyed && g.rows >= inFlight:
		return 0
	case g.keyed:
		return min(keyedGatherFactor*lastWrite, keyedGatherLimit) - time.Since(g.since)
	}
	return min(gatherFactor*lastWrite, gatherLimit) - time.Since(g.since)
}

// gather blocks until the queued outcomes are to be written.
func (s *recorder) gather(lastWrite time.Duration) {
	for s.enough > 0 {
		inFlight := s.inFlight.Len()
		s.mu.Lock()
		wait := s.gathering.wait(lastWrite, s.enough, inFlight)
		s.mu.Unlock()
		if wait <= 0 {
			return
		}
		select {
		case <-s.wake:
		case <-time.After(wait):
		}
	}
}
