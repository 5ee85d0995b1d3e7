package pulsar

import (
	"testing"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"
)

type sizedMessage struct {
	pulsargo.Message

	payload []byte
}

func (m sizedMessage) Payload() []byte { return m.payload }

func TestPrefetchShrinksOnlyForABacklogOfLargeMessages(t *testing.T) {
	t.Parallel()
	const window, partitions = 512, 4
	for name, c := range map[string]struct {
		size, want int
		taken      bool
	}{
		"small":          {size: 10 << 10, want: window},
		"large":          {size: 1 << 20, want: 8},
		"largest":        {size: 5 << 20, want: minPartitionPrefetch},
		"large, at once": {size: 1 << 20, want: window, taken: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := new(shared)
			m := pulsargo.ConsumerMessage{Message: sizedMessage{payload: make([]byte, c.size)}}
			ends := func(p *prefetch) bool {
				for range 10_000 { // as from many topics
					if !p.arrived(m, partitions) {
						return true
					}
					if c.taken {
						p.taken(m)
					}
				}
				return false
			}
			if got := ends(s.newPrefetch("g", window)); got != (c.want < window) {
				t.Errorf("the first receiver ends: %t", got)
			}
			next := s.newPrefetch("g", window)
			if got := next.queueSize(next.sized, partitions); got != c.want || ends(next) {
				t.Errorf("the next receiver prefetches %d messages, or ends too", got)
			}
			if other := s.newPrefetch("other", window); other.queueSize(other.sized, partitions) != window {
				t.Error("another group prefetches less")
			}
		})
	}
}
