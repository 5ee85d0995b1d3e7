package telemetry

import (
	"testing"

	"go.opentelemetry.io/otel/attribute"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/transport"
)

type addressed struct {
	transport.Transport

	destination string
}

// Unwrap lets the bus declare its queues before the first send.
func (a addressed) Unwrap() transport.Transport { return a.Transport }

func (a addressed) Traits() transport.Traits { return transport.Traits{Destination: a.destination} }

func TestSpansNameTheBrokerWithoutCredentials(t *testing.T) {
	t.Parallel()
	for destination, want := range map[string][2]string{
		"mq1:5672,mq2:5672 / cap.default.router": {"mq1", "5672"},
		"kafka://k1:9092,k2:9092/shop.":          {"k1", "9092"},
		"nats://broker/gocap":                    {"broker", ""},
		`[::1]:5432 shop "cap_queue" v1`:         {"::1", "5432"},
		"user:1234 secret@host exchange":         {},
		"redis://user:secret@host:6379/0":        {},
		"arn:aws:sns:eu-west-1:123456789012:":    {},
		"this process":                           {},
	} {
		opts := options()
		opts.Transport = addressed{opts.Transport, destination}
		s := newService(t, opts, capotel.Config{})
		must(t, s.Publish(t.Context(), cap.NoTx, "a", 1))
		wantAttributes(t, s.spans(t, "create a", 1)[0], map[attribute.Key]string{"server.address": want[0], "server.port": want[1]})
	}
}
