package subscribe

import (
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/consumer/limit"
)

const (
	// maxRate bounds the start times that an instance remembers.
	maxRate         = 1_000_000
	maxRateInterval = 366 * 24 * time.Hour
)

// RateLimit allows at most n starts of the handler in any interval, in all instances together.
// Retries count, and a batch is one start. A message that does not reach the handler is none.
// The starts may come in a burst; for an even pace, choose a short interval.
//
// Messages wait in the inbox, which does not count as an attempt. In a sibling, later messages of their keys wait too.
// The limit belongs to the group and name, and holds once every instance has it.
func RateLimit(n int, interval time.Duration) Option {
	return func(s *Subscription) {
		s.check(n > 0 && n <= maxRate, fmt.Sprintf("RateLimit: %d is not between 1 and %d", n, maxRate))
		s.check(interval > 0 && interval <= maxRateInterval, fmt.Sprintf("RateLimit: the interval %s is not positive, or over a year", interval))
		s.rate = limit.Limit{N: n, Interval: interval}
	}
}

// GlobalConcurrency allows at most n running calls of the handler, in all instances together.
// It is also the default of Concurrency. If an instance cannot renew its permits for
// Options.FallbackWindow, the contexts of its calls end, which does not count as an attempt.
// Otherwise it is like RateLimit, with which it can be combined.
func GlobalConcurrency(n int) Option {
	return func(s *Subscription) {
		s.check(n > 0 && n <= MaxConcurrency, fmt.Sprintf("GlobalConcurrency: %d is not between 1 and %d", n, MaxConcurrency))
		s.running = limit.Limit{N: n}
	}
}

// limits has the rate last, so that a start counts from when it happens.
func (s *Subscription) limits() (limits []limit.Limit) {
	for _, l := range []limit.Limit{s.running, s.rate} {
		if l.N > 0 {
			limits = append(limits, l)
		}
	}
	return limits
}
