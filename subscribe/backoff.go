package subscribe

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// ExponentialBackoff returns a function for RetryBackoff or Options.RetryBackoff. The wait begins
// at first, and doubles with each attempt up to longest. Each wait is shortened at random by up to
// half, so that messages that failed together do not return together.
//
// It panics unless 0 < first <= longest.
func ExponentialBackoff(first, longest time.Duration) func(attempt int) time.Duration {
	if first <= 0 || longest < first {
		panic(fmt.Sprintf("subscribe.ExponentialBackoff: the first wait, %s, must be positive and not above the longest, %s", first, longest))
	}
	return func(attempt int) time.Duration {
		wait := longest
		if doublings := max(1, attempt) - 1; first <= longest>>doublings {
			wait = first << doublings
		}
		return wait - rand.N(wait/2+1) //nolint:gosec // jitter needs no secrecy
	}
}
