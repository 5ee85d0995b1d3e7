package capotel

import (
	"context"
	"slices"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/capbus/gocap/transport"
)

// topicWrite is one topic's part of a write to the outbox.
type topicWrite struct {
	series   *series
	messages int64
	exemplar trace.Span // one of the messages' spans; a sampled one is preferred
}

// create traces a write to the outbox. Each message gets a span, whose context is stored in
// its headers. The duration is recorded once for each topic.
func (h *hooks) create(ctx context.Context, msgs []*transport.Message) func(error) {
	start := time.Now()
	inTrace := trace.SpanContextFromContext(ctx).IsValid()
	spans := make([]trace.Span, len(msgs))
	var (
		writes []topicWrite
		write  *topicWrite
	)
	for i, m := range msgs {
		if i == 0 || m.Topic != msgs[i-1].Topic {
			writes, write = withSeries(writes, h.series.get(seriesKey{operation: opCreate, topic: m.Topic}))
		}
		spans[i] = h.startCreateSpan(ctx, inTrace, write.series, m)
		write.messages++
		if write.exemplar == nil || spans[i].SpanContext().IsSampled() {
			write.exemplar = spans[i]
		}
	}
	return h.endCreate(ctx, start, writes, spans)
}

// withSeries returns the entry for s, and adds it if it is missing.
func withSeries(writes []topicWrite, s *series) ([]topicWrite, *topicWrite) {
	i := slices.IndexFunc(writes, func(w topicWrite) bool { return w.series == s })
	if i < 0 {
		i = len(writes)
		writes = append(writes, topicWrite{series: s})
	}
	return writes, &writes[i]
}

func (h *hooks) startCreateSpan(ctx context.Context, inTrace bool, s *series, m *transport.Message) trace.Span {
	if !inTrace && h.mayHaveContext(m) {
		ctx = h.extract(ctx, m) // a forwarded message continues its trace
	}
	ctx, span := h.startSpan(ctx, s, m)
	h.inject(ctx, span.SpanContext(), m)
	return span
}

func (h *hooks) endCreate(ctx context.Context, start time.Time, writes []topicWrite, spans []trace.Span) func(error) {
	return func(err error) {
		for _, w := range writes {
			s := h.withError(w.series, err)
			s.messages.Add(w.messages)
			h.recordDuration(ctx, w.exemplar, s, start)
		}
		for _, span := range spans {
			endSpan(span, err)
		}
	}
}
