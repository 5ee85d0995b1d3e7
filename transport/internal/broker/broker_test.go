package broker

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/capbus/gocap/transport"
)

func FuzzEscape(f *testing.F) {
	for _, seed := range []string{"order", "a b", "--20", "---20", "- ", "--A ", "%41%", "日本"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		for _, marker := range []string{"--", "%"} {
			name := Escape(s, marker, IsWordByte)
			if Unescape(name, marker) != s || slices.ContainsFunc([]byte(name), func(b byte) bool { return !IsWordByte(b) && b != marker[0] }) {
				t.Errorf("%q became %q and then %q", s, name, Unescape(name, marker))
			}
		}
	})
}

// Even and odd records form two logs, which are acknowledged in random order.
func TestCumulativeAckStopsAtTheFirstGap(t *testing.T) {
	t.Parallel()
	const n = 40
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // must be repeatable
		w := newWindow(n, func(record int) string { return strconv.Itoa(record % 2) })
		var deliveries []transport.Delivery
		var acked [n + 2]bool
		for slices.Contains(acked[:n], false) {
			if len(deliveries) < n {
				w.add([]*entry[int]{{record: len(deliveries)}}, func(*entry[int]) bool { return false })
				deliveries = append(deliveries, w.take(func(int) *transport.Message { return nil }, nil)...)
			}
			i := random.IntN(len(deliveries))
			acked[i] = deliveries[i].Ack() == nil
			got, want := [2]int{0, 1}, [2]int{0, 1}
			for _, record := range w.pendingAcks() {
				got[record%2] = record + 2
			}
			for log := range want {
				for acked[want[log]] {
					want[log] += 2
				}
			}
			if got != want {
				t.Fatalf("seed %d: the logs would resume at %v, want %v", seed, got, want)
			}
		}
		if len(w.held)+len(w.newest) > 0 {
			t.Fatalf("seed %d: entries are left", seed)
		}
	}
}
