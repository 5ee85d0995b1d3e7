package cap

import (
	"reflect"
	"time"
)

const (
	maxBatch    = 1 << 20
	maxDuration = 100 * 365 * 24 * time.Hour
)

// saturate lets the largest value of an option mean "no limit", without overflowing when
// the engines add to it.
func saturate(o *Options) {
	for _, n := range []*int{&o.BatchSize, &o.SendWindow, &o.CollectorBatchSize} {
		*n = min(*n, maxBatch)
	}
	for _, field := range reflect.ValueOf(o).Elem().Fields() {
		if d, ok := field.Addr().Interface().(*time.Duration); ok {
			*d = min(*d, maxDuration)
		}
	}
}
