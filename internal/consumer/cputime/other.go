//go:build !unix

package cputime

import (
	"runtime/metrics"
	"time"
)

// Used returns the runtime's estimate of the processor time of Go code, as of the last garbage collection.
func Used() time.Duration {
	sample := []metrics.Sample{{Name: "/cpu/classes/user:cpu-seconds"}}
	metrics.Read(sample)
	if sample[0].Value.Kind() != metrics.KindFloat64 {
		return 0
	}
	return time.Duration(sample[0].Value.Float64() * float64(time.Second))
}
