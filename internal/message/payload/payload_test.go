package payload

import (
	"reflect"
	"testing"

	"github.com/capbus/gocap/transport"
)

// BenchmarkDecoder shares one decoder between goroutines, as the workers of a subscription do.
func BenchmarkDecoder(b *testing.B) {
	b.Run("watch=off", func(b *testing.B) { decodeOrders(b, nil) })
	b.Run("watch=on", func(b *testing.B) {
		decodeOrders(b, func(r Rename) { b.Errorf("unexpected rename %v", r) })
	})
}

func decodeOrders(b *testing.B, renamed func(Rename)) {
	b.Helper()
	type order struct {
		ID, Cents int64
		Customer  string
		Items     []string
	}
	d := NewDecoder(reflect.TypeFor[order](), transport.JSON)
	d.Renamed = renamed
	// The message has no id, because the watch skips a repeated one.
	m := &transport.Message{Topic: "order.placed", Body: []byte(`{"ID":7,"Cents":990,"Customer":"Ada","Items":["tea","cups"]}`)}
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		var o order
		for pb.Next() {
			if err := d.Decode(m, DefaultLimit, &o); err != nil || o.Cents != 990 {
				b.Errorf("decoded %v: %v", o, err)
				return
			}
		}
	})
}
