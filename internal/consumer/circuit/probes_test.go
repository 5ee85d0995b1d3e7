package circuit_test

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/circuit"
)

func newBreaker() *circuit.Breaker {
	return circuit.New(circuit.Config{Window: 3, Failures: 3, Interval: time.Second, MaxInterval: 30 * time.Second}, func() {})
}

// open fails three messages that belong to the given round.
func open(b *circuit.Breaker, round byte) {
	for i := range byte(3) {
		b.Failed(circuit.Message{ID: [16]byte{round, i}}, b.Begin(), false)
	}
}

func TestProbesSlowDownLaterAfterABriefClosing(t *testing.T) {
	t.Parallel()
	for closedFor, want := range map[time.Duration]int{time.Second: 65, time.Minute: 7} {
		synctest.Test(t, func(t *testing.T) {
			b, probes := newBreaker(), 0
			open(b, 1)
			b.Succeeded(circuit.Message{}, b.Begin())
			time.Sleep(closedFor)
			open(b, 2)
			for range 120 {
				if time.Sleep(time.Second); b.Allows("") && b.TakeProbe("") != nil {
					probes++
				}
			}
			if probes != want {
				t.Errorf("after it was closed for %s, it has allowed %d probes in two minutes, want %d", closedFor, probes, want)
			}
		})
	}
}

func TestImmediateProbesAreBoundedInAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, probes := newBreaker(), 0
		for i := range 1000 {
			b.Succeeded(circuit.Message{Tenant: strconv.Itoa(i)}, b.Begin())
		}
		open(b, 1)
		for i := range 1000 {
			if tenant := strconv.Itoa(i); b.Allows(tenant) && b.TakeProbe(tenant) != nil {
				probes++
			}
		}
		if probes != 60 || !b.OnlyScheduled() {
			t.Errorf("it has allowed %d probes without a wait; OnlyScheduled is %t", probes, b.OnlyScheduled())
		}
	})
}
