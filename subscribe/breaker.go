package subscribe

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"github.com/capbus/gocap/internal/consumer/circuit"
)

const maxBreakerWindow = 1000

// BreakerConfig configures CircuitBreaker. The zero value suits most subscriptions.
type BreakerConfig struct {
	// Window is the number of recent messages that the breaker considers, each with its latest
	// result. It is at most 1,000. Defaults to 20.
	Window int
	// FailureRatio is the share of Window that must have failed for the breaker to open. It is
	// at most 1. Defaults to 0.8.
	FailureRatio float64
	// ProbeInterval is the wait before the first probe. It doubles with each further one, but only
	// after 60 probes if the breaker had closed less than MaxProbeInterval before it opened. Defaults
	// to 1 second, or to MaxProbeInterval if that is shorter.
	ProbeInterval time.Duration
	// MaxProbeInterval is the longest wait between probes. Defaults to 30 seconds, or to ProbeInterval if
	// that is longer.
	MaxProbeInterval time.Duration
}

// CircuitBreaker pauses the subscription in an instance when most of its recent messages have failed.
// The instance then probes with single messages, and resumes when one succeeds. Messages wait in the
// inbox, and neither the wait nor a probe counts as an attempt. In a sibling, later messages of their keys
// wait too. Bus.Health reports an open breaker.
//
// A message uses its last attempt only if another message has succeeded since its previous one, so an
// outage fails no message permanently. Reject still does so at once. The breaker ignores Reject and Snooze.
func CircuitBreaker(cfg BreakerConfig) Option {
	window, ratio := cmp.Or(cfg.Window, 20), cmp.Or(cfg.FailureRatio, 0.8)
	longest := cmp.Or(cfg.MaxProbeInterval, max(30*time.Second, cfg.ProbeInterval))
	first := cmp.Or(cfg.ProbeInterval, min(time.Second, longest))
	return func(s *Subscription) {
		s.check(window > 0 && window <= maxBreakerWindow, fmt.Sprintf("CircuitBreaker: Window %d is not between 1 and %d", window, maxBreakerWindow))
		s.check(ratio > 0 && ratio <= 1, fmt.Sprintf("CircuitBreaker: FailureRatio %v is not between 0 and 1", ratio))
		s.check(first >= time.Millisecond && first <= longest,
			fmt.Sprintf("CircuitBreaker: ProbeInterval %s is not between 1ms and MaxProbeInterval, %s", first, longest))
		s.breaker = &circuit.Config{Window: window, Failures: max(1, int(math.Round(ratio*float64(window)))), Interval: first, MaxInterval: longest}
	}
}
