package capotel

import (
	"context"
	"sync"
	"time"

	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"
)

// durationBatch is the size of a series' buffer.
const durationBatch = 64

// durations records one series of a histogram in batches. Between database calls, the SDK's
// code is rarely in the CPU's caches, so a batch costs much less than its values one by one.
type durations struct {
	histogram metric.Float64Histogram
	options   []metric.RecordOption

	mu      sync.Mutex
	seconds []float64
}

// recordDuration records the time since start. The duration of a sampled span skips the
// buffer, because it may become an exemplar, which is taken from the context.
func (h *hooks) recordDuration(ctx context.Context, span trace.Span, s *series, start time.Time) {
	if !span.SpanContext().IsSampled() {
		h.bufferDuration(ctx, s, start)
		return
	}
	s.durations.histogram.Record(trace.ContextWithSpan(ctx, span), time.Since(start).Seconds(), s.durations.options...)
}

// bufferDuration records the time since start without an exemplar. Buffering starts with the
// first collection, which shows that buffers get flushed: the SDK never calls a callback whose
// instruments are all dropped by views.
func (h *hooks) bufferDuration(ctx context.Context, s *series, start time.Time) {
	seconds, d := time.Since(start).Seconds(), &s.durations
	d.mu.Lock()
	defer d.mu.Unlock()
	d.seconds = append(d.seconds, seconds)
	if len(d.seconds) >= durationBatch || !h.collected.Load() {
		d.flushLocked(ctx)
	}
}

func (d *durations) flush(ctx context.Context) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.flushLocked(ctx)
}

func (d *durations) flushLocked(ctx context.Context) {
	if trace.SpanContextFromContext(ctx).IsSampled() { // it would become the exemplar of other messages
		ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{})
	}
	batch := d.seconds
	d.seconds = batch[:0]
	for _, seconds := range batch {
		d.histogram.Record(ctx, seconds, d.options...)
	}
}
