package subscribe_test

import (
	"math"
	"testing"
	"time"

	"github.com/capbus/gocap/subscribe"
)

func TestExponentialBackoff(t *testing.T) {
	t.Parallel()
	backoff := subscribe.ExponentialBackoff(time.Second, time.Minute)
	for attempt, most := range map[int]time.Duration{0: time.Second, 1: time.Second, 3: 4 * time.Second, 6: 32 * time.Second, 7: time.Minute, 64: time.Minute, math.MaxInt: time.Minute} {
		waits := map[time.Duration]bool{}
		for range 100 {
			wait := backoff(attempt)
			if waits[wait] = true; wait < most/2 || wait > most {
				t.Fatalf("attempt %d waits %s, want half to all of %s", attempt, wait, most)
			}
		}
		if len(waits) == 1 {
			t.Errorf("attempt %d has no jitter", attempt)
		}
	}
}
