package torture

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// soakSample holds the measurements of one moment. A name ends with its unit.
type soakSample map[string]float64

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// trend holds the medians of a measurement in each quarter of a run. Medians ignore the
// cycles of cleanup and vacuum, and short bursts of other work on the machine.
type trend [4]float64

func trendOf(values []float64) (t trend) {
	for i := range t {
		from := i * len(values) / len(t)
		t[i] = median(values[from:max(from+1, (i+1)*len(values)/len(t))])
	}
	return t
}

// grows compares the last quarter with the second, because the first is the warm-up. A value
// that grows steadily from zero is 2.3 times as large by then.
func (t trend) grows(name string) bool {
	limit := 1.25 * t[1]
	switch {
	case strings.HasSuffix(name, "_ms"):
		limit = 2*t[1] + 50 // latency also depends on the machine's other work
	case strings.HasSuffix(name, "_kB"):
		limit += 64
	default:
		limit += 4
	}
	return t[3] > limit
}

func TestSoakVerdict(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		value func(sample int) int
		grows bool
	}{
		{"leak_kB", func(n int) int { return 2000 + 8*n }, true},
		{"goroutines", func(n int) int { return 80 + n/2 }, true},
		{"slower_ms", func(n int) int { return 2 * n }, true},
		{"warm_up_kB", func(n int) int { return 100 * min(n, 60) }, false},
		{"vacuumed_kB", func(n int) int { return 1000 + 500*(n%4) }, false},
		{"late_burst_ms", func(n int) int { return 5 + 1000*(n/220) }, false},
	} {
		var values []float64
		for sample := range int(time.Hour / soakSampleInterval) {
			values = append(values, float64(c.value(sample)))
		}
		if got := trendOf(values); got.grows(c.name) != c.grows {
			t.Errorf("%s has the medians %v; want growth: %v", c.name, got, c.grows)
		}
	}
}
