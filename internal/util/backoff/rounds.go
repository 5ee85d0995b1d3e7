package backoff

import "time"

// MaxRepeat is the longest time until a background loop repeats a failed round.
const MaxRepeat = 15 * time.Second

// ForRounds returns the waits between the repeats of a failed round.
func ForRounds() Backoff { return Backoff{Min: time.Second, Max: MaxRepeat} }

// Rounds computes the waits of a background loop, which would otherwise stay failed for a whole interval after
// an outage. The zero value is ready for use.
type Rounds struct{ repeats Backoff }

// Next returns the wait after a round that has ended with err, which may be nil.
func (r *Rounds) Next(err error, interval time.Duration) time.Duration {
	if err == nil || r.repeats.Max == 0 {
		r.repeats = ForRounds()
	}
	if err == nil {
		return interval
	}
	return min(r.repeats.Next(), interval)
}
