package capotel

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"strings"

	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

// Headers of the W3C propagators.
const (
	headerTraceparent = "traceparent"
	headerBaggage     = "baggage"
)

const traceparentLength = 55

// inject stores the baggage of ctx and its span's context in the message's headers.
func (h *hooks) inject(ctx context.Context, span trace.SpanContext, m *transport.Message) {
	carrier := boundedCarrier{MapCarrier: m.Headers, maxBytes: h.maxHeaderBytes}
	omitSpan := h.sampledOnly && !span.IsSampled()
	if h.w3c && span.TraceState().Len() == 0 && baggage.FromContext(ctx).Len() == 0 {
		// The usual case needs one header, which is cheaper to write without the propagators.
		if span.IsValid() && !omitSpan {
			carrier.Set(headerTraceparent, traceparent(span))
		}
		return
	}
	if omitSpan {
		ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{})
	}
	h.propagator.Inject(ctx, carrier)
}

// traceparent formats version 0 of the W3C header.
func traceparent(span trace.SpanContext) string {
	traceID, spanID := span.TraceID(), span.SpanID()
	flags := span.TraceFlags() & (trace.FlagsSampled | trace.FlagsRandom)
	text := append(make([]byte, 0, traceparentLength), "00-"...)
	text = append(hex.AppendEncode(text, traceID[:]), '-')
	text = append(hex.AppendEncode(text, spanID[:]), '-')
	return string(hex.AppendEncode(text, []byte{byte(flags)}))
}

// mayHaveContext reports whether extract could find anything in the message's headers.
func (h *hooks) mayHaveContext(m *transport.Message) bool {
	return !h.w3c || m.Headers[headerTraceparent] != "" || m.Headers[headerBaggage] != ""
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
func isUnsampled(header string) bool {
	return header == "" || len(header) == traceparentLength && strings.IndexByte("02468ace", header[traceparentLength-1]) >= 0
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
