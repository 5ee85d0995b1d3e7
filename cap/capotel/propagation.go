package capotel

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"strings"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/capbus/gocap/internal/wire"
	"github.com/capbus/gocap/transport"
)

// inject stores the trace context and baggage of ctx in the message's headers.
func (h *hooks) inject(ctx context.Context, m *transport.Message) {
	if h.sampledOnly && !trace.SpanContextFromContext(ctx).IsSampled() {
		ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{})
	}
	h.propagator.Inject(ctx, boundedCarrier{MapCarrier: m.Headers, maxBytes: h.maxHeaderBytes})
}

// extract returns ctx with the message's trace context. The engines' contexts inherit
// the span that was active at Start, which must not become the parent of a message
// that has none.
func (h *hooks) extract(ctx context.Context, m *transport.Message) context.Context {
	if trace.SpanContextFromContext(ctx).IsValid() {
		ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{})
	}
	return h.propagator.Extract(ctx, propagation.MapCarrier(m.Headers))
}

// isUnsampled reports whether a traceparent header certainly has no sampled flag, which is
// cheaper than parsing it.
func isUnsampled(traceparent string) bool {
	return traceparent == "" || len(traceparent) == 55 && strings.IndexByte("02468ace", traceparent[54]) >= 0
}

// withUnsampledTrace replaces the context that Config.SampledOnly has left out. Without
// it, each span in the handler would be a root and be sampled by itself.
func withUnsampledTrace(ctx context.Context) context.Context {
	id := trace.SpanContextConfig{Remote: true}
	for _, part := range [][]byte{id.TraceID[:8], id.TraceID[8:], id.SpanID[:]} {
		binary.BigEndian.PutUint64(part, max(rand.Uint64(), 1)) //nolint:gosec // trace ids are not secret
	}
	return trace.ContextWithSpanContext(ctx, trace.NewSpanContext(id))
}

// boundedCarrier leaves out headers that would exceed Options.MaxHeaderBytes, so that a
// client's baggage cannot make Publish fail.
type boundedCarrier struct {
	propagation.MapCarrier

	maxBytes int
}

func (c boundedCarrier) Set(key, value string) {
	if wire.Size(c.MapCarrier)+len(key)+len(value) <= c.maxBytes {
		c.MapCarrier[key] = value
	}
}
