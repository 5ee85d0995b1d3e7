package capotel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/message/tenant"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// hooks records spans and metrics on a message's path.
type hooks struct {
	tracer         trace.Tracer
	propagator     propagation.TextMapPropagator
	w3c            bool // propagator is the default one
	sampledOnly    bool
	series         seriesCache
	maxHeaderBytes int
	tenantHeader   tenant.Header
	collected      atomic.Bool // metrics have been collected at least once

	retries, failures, expired, takeovers metric.Int64Counter
	lastFailure                           metric.Float64Gauge
}

func newHooks(opts cap.Options, cfg Config, meter metric.Meter) (*hooks, error) {
	var traits transport.Traits
	if opts.Transport != nil {
		traits = opts.Transport.Traits()
	}
	system := cmp.Or(traits.Name, "gocap")
	var errs []error
	counter := func(name, description string) metric.Int64Counter {
		c, err := meter.Int64Counter(name, metric.WithUnit("{message}"), metric.WithDescription(description))
		errs = append(errs, err)
		return c
	}
	histogram := func(name, description string) metric.Float64Histogram {
		h, err := meter.Float64Histogram(name, metric.WithUnit("s"), metric.WithDescription(description),
			metric.WithExplicitBucketBoundaries(.001, .005, .01, .025, .05, .075, .1, .25, .5, .75, 1, 2.5, 5, 7.5, 10, 60, 300))
		errs = append(errs, err)
		return h
	}
	lastFailure, err := meter.Float64Gauge("gocap.last_failure.time", metric.WithUnit("s"),
		metric.WithDescription("Unix time of the latest permanent failure in this process."))
	errs = append(errs, err)
	h := &hooks{
		lastFailure:    lastFailure,
		tracer:         cfg.TracerProvider.Tracer(ScopeName, trace.WithSchemaURL(schemaURL)),
		propagator:     cfg.Propagator,
		w3c:            cfg.Propagator == nil,
		sampledOnly:    cfg.SampledOnly,
		maxHeaderBytes: opts.MaxHeaderBytes,
		tenantHeader:   tenant.Header(opts.TenantHeader),
		series: seriesCache{
			common:    append([]attribute.KeyValue{systemKey.String(system)}, cfg.Attributes...),
			server:    serverAttributes(traits.Destination),
			maxTopics: cfg.MaxTopics, topics: map[string]bool{}, series: map[seriesKey]*series{},
			operationDuration: histogram("messaging.client.operation.duration", "Time to store messages in the outbox or to send a batch."),
			processDuration:   histogram("messaging.process.duration", "Time of one attempt of a handler."),
		},
		retries:   counter("gocap.retries", "Failed attempts that were stored for a retry."),
		failures:  counter("gocap.failures", "Messages that failed permanently."),
		expired:   counter("gocap.expired", "Received messages that were skipped because their lifetime had ended."),
		takeovers: counter("gocap.takeovers", "Messages taken over because they had no live owner."),
	}
	if h.w3c {
		h.propagator = propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})
	}
	return h, errors.Join(append(errs, h.registerCounters(meter))...)
}

// send traces a batch. Its messages belong to different traces, so each sampled one
// gets its own span.
func (h *hooks) send(ctx context.Context, msgs []*transport.Message) (context.Context, func([]error)) {
	start := time.Now()
	s := h.series.get(seriesKey{operation: opSend, topic: msgs[0].Topic}) // a batch has one topic
	spans := make([]trace.Span, len(msgs))
	for i, m := range msgs {
		if h.w3c && isUnsampled(m.Headers[headerTraceparent]) {
			continue
		}
		parent := h.extract(ctx, m)
		if creation := trace.SpanContextFromContext(parent); creation.IsSampled() {
			_, spans[i] = h.startSpan(parent, s, m)
			spans[i].AddLink(trace.Link{SpanContext: creation})
			if len(msgs) > 1 {
				spans[i].SetAttributes(batchCountKey.Int(len(msgs)))
			}
		}
	}
	return ctx, func(errs []error) {
		var confirmed int64
		batch := s
		for i, err := range errs {
			if err == nil {
				confirmed++
			} else {
				batch = h.withError(s, err)
				batch.messages.Add(1)
			}
			if spans[i] != nil {
				endSpan(spans[i], err)
			}
		}
		s.messages.Add(confirmed)
		h.bufferDuration(ctx, batch, start)
	}
}

// process traces one attempt of a handler.
func (h *hooks) process(ctx context.Context, info cap.Info) (context.Context, func(error)) {
	start := time.Now()
	s := h.series.getProcess(info.Message.Topic, info.Group)
	s.messages.Add(1)
	if attempt.BatchFromContext(ctx) != nil {
		return ctx, nil
	}
	ctx, span := h.startProcessSpan(h.extract(ctx, info.Message), s, info)
	return ctx, h.endProcess(ctx, span, s, start)
}

// processBatch traces one attempt of a batch handler. Its messages belong to different traces,
// so its span begins a new one, and links them.
func (h *hooks) processBatch(ctx context.Context, infos []cap.Info) (context.Context, func(error)) {
	start, first := time.Now(), infos[0]
	s := h.series.getProcess(first.Message.Topic, first.Group)
	var links []trace.Link
	for _, info := range infos {
		if link := trace.LinkFromContext(h.extract(ctx, info.Message), messageIDKey.String(validText(info.Message.ID))); link.SpanContext.IsValid() {
			links = append(links, link)
		}
	}
	if h.sampledOnly && len(links) == 0 {
		ctx = withUnsampledTrace(ctx)
		return ctx, h.endProcess(ctx, trace.SpanFromContext(ctx), s, start)
	}
	ctx, span := h.tracer.Start(ctx, s.spanName, append(slices.Clip(s.span), trace.WithNewRoot(), trace.WithLinks(links...),
		trace.WithAttributes(batchCountKey.Int(len(infos)), subscriberKey.String(first.Subscriber)))...)
	h.setTenant(span, first.Message)
	return ctx, h.endProcess(ctx, span, s, start)
}

func (h *hooks) endProcess(ctx context.Context, span trace.Span, s *series, start time.Time) func(error) {
	return func(err error) {
		switch {
		case err == nil:
		case attempt.IsSnooze(err):
			span.SetAttributes(snoozedKey.Bool(true))
			err = nil
		case errors.Is(err, context.Canceled) && ctx.Err() != nil:
			err = fmt.Errorf("%w (%w)", err, context.Cause(ctx)) // distinguishes a timeout from a shutdown
		}
		h.recordDuration(ctx, span, h.withError(s, err), start)
		endSpan(span, err)
	}
}

func (h *hooks) startProcessSpan(parent context.Context, s *series, info cap.Info) (context.Context, trace.Span) {
	if h.sampledOnly && !trace.SpanContextFromContext(parent).IsValid() {
		ctx := withUnsampledTrace(parent)
		return ctx, trace.SpanFromContext(ctx)
	}
	ctx, span := h.startSpan(parent, s, info.Message)
	if span.IsRecording() {
		span.AddLink(trace.LinkFromContext(parent))
		span.SetAttributes(attemptKey.Int(info.Attempt), subscriberKey.String(info.Subscriber))
	}
	return ctx, span
}

func (h *hooks) settled(box storage.Box) func(*storage.Record, storage.Outcome, bool) {
	return func(rec *storage.Record, o storage.Outcome, stored bool) {
		ctx := context.Background() //nolint:forbidigo // outcomes are stored in batches, without a request
		switch {
		case stored && o.Kind == storage.Retry:
			h.count(ctx, h.retries, box, rec.Group, rec.Topic)
		case stored && o.Kind == storage.Fail:
			h.failed(ctx, box, rec.Group, rec.Topic)
		}
	}
}

func (h *hooks) parked(ctx context.Context, group, topic, _ string) {
	h.failed(ctx, storage.Inbox, group, topic)
}

func (h *hooks) skipped(ctx context.Context, group, topic, _ string) {
	h.count(ctx, h.expired, storage.Inbox, group, topic)
}

func (h *hooks) failed(ctx context.Context, box storage.Box, group, topic string) {
	s := h.series.get(seriesKey{box: box, group: group, topic: topic})
	h.failures.Add(ctx, 1, s.attributes)
	h.lastFailure.Record(ctx, float64(time.Now().Unix()), s.attributes)
}

func (h *hooks) takenOver(box storage.Box) func(context.Context, []*storage.Record) {
	return func(ctx context.Context, recs []*storage.Record) {
		for _, rec := range recs {
			h.count(ctx, h.takeovers, box, rec.Group, rec.Topic)
		}
	}
}

func (h *hooks) count(ctx context.Context, counter metric.Int64Counter, box storage.Box, group, topic string) {
	counter.Add(ctx, 1, h.series.get(seriesKey{box: box, group: group, topic: topic}).attributes)
}

// withError returns the series for the result of an operation.
func (h *hooks) withError(success *series, err error) *series {
	if err == nil {
		return success
	}
	key := success.key
	key.errorType = errorType(err)
	return h.series.get(key)
}

func (h *hooks) startSpan(ctx context.Context, s *series, m *transport.Message) (context.Context, trace.Span) {
	ctx, span := h.tracer.Start(ctx, s.spanName, s.span...)
	if span.IsRecording() {
		span.SetAttributes(destinationKey.String(validText(m.Topic)),
			messageIDKey.String(validText(m.ID)), bodySizeKey.Int(len(m.Body)))
		h.setTenant(span, m)
		if id := m.Headers[transport.HeaderCorrelationID]; id != "" {
			span.SetAttributes(conversationIDKey.String(validText(id)))
		}
	}
	return ctx, span
}

func (h *hooks) setTenant(span trace.Span, m *transport.Message) {
	if name := h.tenantHeader.In(m.Headers); name != "" {
		span.SetAttributes(tenantKey.String(validText(name)))
	}
}

func endSpan(span trace.Span, err error) {
	if err != nil && span.IsRecording() {
		span.SetAttributes(errorTypeKey.String(errorType(err)))
		span.SetStatus(codes.Error, validText(err.Error()))
	}
	span.End()
}
