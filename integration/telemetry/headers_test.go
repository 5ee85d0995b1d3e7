package telemetry

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/processor"
)

// publishedHeaders returns the W3C headers of a message. The tracer does nothing, so they
// come from the context or the options.
func publishedHeaders(ctx context.Context, t *testing.T, cfg capotel.Config, publishOptions ...cap.PublishOption) map[string]string {
	t.Helper()
	var headers map[string]string
	opts := options()
	opts.SendTrace = &processor.Trace{Publishing: func(_ context.Context, msgs []*cap.Message) func(error) {
		headers = maps.Clone(msgs[0].Headers)
		return nil
	}}
	bus, err := cap.New(opts)
	must(t, err)
	cfg.TracerProvider = noop.NewTracerProvider()
	_, err = capotel.Instrument(bus, cfg)
	must(t, err)
	must(t, bus.Publish(ctx, cap.NoTx, "order", 1, publishOptions...))
	maps.DeleteFunc(headers, func(key, _ string) bool { return key != "traceparent" && key != "tracestate" && key != "baggage" })
	return headers
}

func TestDefaultHeadersEqualThoseOfTheW3CPropagators(t *testing.T) {
	t.Parallel()
	w3c := propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})
	cases := []propagation.MapCarrier{{}, {"baggage": "tenant=acme"}}
	for flags := range 4 {
		traceparent := fmt.Sprintf("00-%s-00a1b2c3d4e5f607-%02x", traceID, flags)
		cases = append(cases,
			propagation.MapCarrier{"traceparent": traceparent},
			propagation.MapCarrier{"traceparent": traceparent, "tracestate": "vendor=x"},
			propagation.MapCarrier{"traceparent": traceparent, "baggage": "tenant=acme"})
	}
	for _, incoming := range cases {
		ctx := w3c.Extract(t.Context(), incoming)
		if got := publishedHeaders(ctx, t, capotel.Config{}); !maps.Equal(got, incoming) {
			t.Errorf("a request with %v publishes %v", incoming, got)
		}
		var forwarded []cap.PublishOption
		for key, value := range incoming {
			forwarded = append(forwarded, cap.WithHeader(key, value))
		}
		if got := publishedHeaders(t.Context(), t, capotel.Config{}, forwarded...); !maps.Equal(got, incoming) {
			t.Errorf("a message with %v is forwarded with %v", incoming, got)
		}
		want := publishedHeaders(ctx, t, capotel.Config{SampledOnly: true, Propagator: w3c})
		if got := publishedHeaders(ctx, t, capotel.Config{SampledOnly: true}); !maps.Equal(got, want) {
			t.Errorf("with SampledOnly, a request with %v publishes %v, want %v", incoming, got, want)
		}
	}
}

func TestAForwardedMessageKeepsItsOwnBaggage(t *testing.T) {
	t.Parallel()
	ctx := propagation.Baggage{}.Extract(t.Context(), propagation.MapCarrier{"baggage": "tenant=forwarder"})
	if got := publishedHeaders(ctx, t, capotel.Config{}, cap.WithHeader("baggage", "tenant=acme")); got["baggage"] != "tenant=acme" {
		t.Errorf("the message is forwarded with %v", got)
	}
}

func TestAForwardedMessageContinuesTheTraceOfACustomPropagator(t *testing.T) {
	t.Parallel()
	s := newService(t, options(), capotel.Config{Propagator: prefixedPropagator{}})
	must(t, s.Publish(t.Context(), cap.NoTx, "order", 1, cap.WithHeader("x-traceparent", sampled)))
	if got := s.spans(t, "create order", 1)[0].Parent().TraceID().String(); got != traceID {
		t.Errorf("the message is forwarded in trace %s", got)
	}
}

func TestATraceparentThatDoesNotFitIsLeftOut(t *testing.T) {
	t.Parallel()
	var headers map[string]string
	opts := options()
	opts.MaxHeaderBytes = 1024
	opts.SendTrace = &processor.Trace{Publish: func(_ context.Context, m *cap.Message) {
		headers = m.Headers
		headers["padding"] = strings.Repeat("x", opts.MaxHeaderBytes-wire.Size(headers)-len("padding"))
	}}
	must(t, newService(t, opts, capotel.Config{}).Publish(t.Context(), cap.NoTx, "order", 1))
	if headers["padding"] == "" || headers["traceparent"] != "" {
		t.Errorf("headers: %v", headers)
	}
}
