package payload

import (
	"encoding/json"
	"reflect"
	"slices"
	"testing"

	"github.com/capbus/gocap/internal/message/msgtype"
	"github.com/capbus/gocap/transport"
)

type orderLine struct {
	SKU   string
	Cents int64
}

type order struct {
	ID, Cents int64
	Customer  string
	Lines     []orderLine
}

// BenchmarkDecoder shows the cost of the checks, beside the codec alone.
func BenchmarkDecoder(b *testing.B) {
	t := reflect.TypeFor[order]()
	d := NewDecoder(t, transport.JSON)
	for size, lines := range map[string]int{"small": 2, "large": 2000} {
		body, err := json.Marshal(order{7, 990, "Ada", slices.Repeat([]orderLine{{"tea", 495}}, lines)})
		if err != nil {
			b.Fatal(err)
		}
		foreign := &transport.Message{Body: body}
		own := &transport.Message{Body: body, Headers: map[string]string{transport.HeaderType: "order", msgtype.HeaderPackage: msgtype.Package(t)}}
		for name, decode := range map[string]func(*order) error{
			"codec":      func(o *order) error { return transport.JSON.Decode(body, o) },
			"other type": func(o *order) error { return d.Decode(foreign, DefaultLimit, o) },
			"same type":  func(o *order) error { return d.Decode(own, DefaultLimit, o) },
		} {
			b.Run(size+"/"+name, func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					var o order
					if err := decode(&o); err != nil || o.Cents != 990 {
						b.Fatalf("decoded %v: %v", o, err)
					}
				}
			})
		}
	}
}
