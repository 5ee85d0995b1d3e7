package capotel

import (
	"context"
	"errors"

	"go.opentelemetry.io/otel/metric"
)

// registerCounters reports the counters that change with every message. They are kept in the
// series and read at collection, because each Add of the SDK checks the attributes again.
//
// The callback also flushes the buffered durations, before the SDK reads its histograms. It stays
// registered, so that the last export has the final counts.
func (h *hooks) registerCounters(meter metric.Meter) error {
	published, publishedErr := meter.Int64ObservableCounter("gocap.published", metric.WithUnit("{message}"),
		metric.WithDescription("Attempts to store a message in the outbox."))
	sent, sentErr := meter.Int64ObservableCounter("messaging.client.sent.messages", metric.WithUnit("{message}"),
		metric.WithDescription("Attempts to send a message to the broker."))
	consumed, consumedErr := meter.Int64ObservableCounter("messaging.client.consumed.messages", metric.WithUnit("{message}"),
		metric.WithDescription("Messages passed to a handler, including retries."))
	if err := errors.Join(publishedErr, sentErr, consumedErr); err != nil {
		return err
	}
	_, err := meter.RegisterCallback(func(ctx context.Context, o metric.Observer) error {
		h.collected.Store(true)
		for key, s := range h.series.snapshot() {
			s.durations.flush(ctx)
			switch {
			case key.operation == opCreate:
				o.ObserveInt64(published, s.messages.Load(), s.attributes)
			case key.operation == opSend:
				o.ObserveInt64(sent, s.messages.Load(), s.attributes)
			case key.operation == opProcess && key.errorType == "":
				o.ObserveInt64(consumed, s.messages.Load(), s.attributes)
			}
		}
		return nil
	}, published, sent, consumed)
	return err
}
