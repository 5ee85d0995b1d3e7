package cap

import (
	"time"

	"github.com/capbus/gocap/internal/consumer"
)

// AdvanceClock is for package captest; applications cannot name its types. It lets time pass for
// lifetimes and circuit breakers, and returns the subscriptions that wait for a probe.
//
// Deprecated: This is internal wiring. Use captest.Advance.
func (b *Bus) AdvanceClock(step consumer.TimeStep) []consumer.ProbeWait {
	b.ahead.Add(int64(step.By))
	if e := b.engines.Load(); e != nil {
		return e.consumer.AdvanceBreakers(step)
	}
	return nil
}

// now is the time by which messages expire.
func (b *Bus) now() time.Time { return time.Now().Add(time.Duration(b.ahead.Load())) }
