package telemetry

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/trace"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/subscribe"
)

func TestABatchHasASpanPerMessageAndADurationPerTopic(t *testing.T) {
	t.Parallel()
	var published []*cap.Message
	opts := options()
	opts.SendTrace = &processor.Trace{Publishing: func(_ context.Context, msgs []*cap.Message) func(error) {
		published = msgs
		return nil
	}}
	s := newService(t, opts, capotel.Config{MaxTopics: 2})
	var batch []cap.Outgoing
	for _, topic := range []string{"order", "order", "refund", "order", "third", "fourth", "refund"} {
		batch = append(batch, cap.Outgoing{Topic: topic, Msg: 1})
	}
	must(t, s.PublishMany(request(t.Context(), sampled, "acme"), cap.NoTx, batch...))
	s.wantMetrics(t, map[string]float64{
		`gocap_published_total "order"`:                              3,
		`gocap_published_total "refund"`:                             2,
		`gocap_published_total "_other"`:                             2,
		`messaging_client_operation_duration_seconds_count "order"`:  1,
		`messaging_client_operation_duration_seconds_count "refund"`: 1,
		`messaging_client_operation_duration_seconds_count "_other"`: 1,
	})
	s.spans(t, "create order", 3)
	s.spans(t, "create refund", 2)
	s.spans(t, "create", 2)
	for i, span := range s.recorder.Ended() {
		if got := span.Parent().TraceID().String(); got != traceID {
			t.Errorf("span %d is in trace %s, want the request's", i, got)
		}
		if got := published[i].Headers["traceparent"]; !strings.Contains(got, span.SpanContext().SpanID().String()) {
			t.Errorf("message %d has the traceparent %q, want that of span %s", i, got, span.SpanContext().SpanID())
		}
	}
}

func TestASampledMessageIsTheExemplarOfItsBatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		reader := sdkmetric.NewManualReader()
		bus := startWithReaders(t, sdkmetric.WithReader(reader))
		const orderTrace = "fedcba9876543210fedcba9876543210"
		var forwarded []cap.Outgoing
		for _, traceparent := range []string{unsampled, "00-" + orderTrace + "-0123456789abcdef-01", unsampled} {
			forwarded = append(forwarded, cap.Outgoing{Topic: "order", Msg: 1, Opts: []cap.PublishOption{cap.WithHeader("traceparent", traceparent)}})
		}
		must(t, bus.PublishMany(t.Context(), cap.NoTx, forwarded...))
		point := histograms(t.Context(), t, reader)["create"]
		if point.Count != 1 || len(point.Exemplars) != 1 || trace.TraceID(point.Exemplars[0].TraceID).String() != orderTrace {
			t.Errorf("create has %d values and the exemplars %v, want 1 and the sampled order's", point.Count, point.Exemplars)
		}
	})
}

func TestARequestsTraceReplacesThatOfAForwardedMessage(t *testing.T) {
	t.Parallel()
	own := cap.WithHeader("traceparent", "00-fedcba9876543210fedcba9876543210-0123456789abcdef-01")
	if got := publishedHeaders(request(t.Context(), sampled, "acme"), t, capotel.Config{}, own); got["traceparent"] != sampled {
		t.Errorf("the message is forwarded with %v", got)
	}
}

func TestEachGroupAndTopicCountsItsOwnMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := start(t, options(
			subscribe.To("order", succeed), subscribe.To("refund", succeed), subscribe.To("order", succeed, subscribe.Group("shipping")),
		), capotel.Config{})
		for _, topic := range []string{"order", "refund", "order", "order", "refund"} {
			must(t, s.Publish(t.Context(), cap.NoTx, topic, 1))
			captest.Drain(t, s.Bus)
		}
		s.wantMetrics(t, map[string]float64{
			`messaging_client_consumed_messages_total "billing" "order"`:  3,
			`messaging_client_consumed_messages_total "billing" "refund"`: 2,
			`messaging_client_consumed_messages_total "shipping" "order"`: 3,
		})
	})
}

func TestBatchHandlerHasOneSpanThatLinksItsMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var inHandler trace.SpanContext
		s := start(t, options(subscribe.ToBatch("order", func(ctx context.Context, _ []int) error {
			inHandler = trace.SpanContextFromContext(ctx)
			return nil
		})), capotel.Config{})
		for i := range 3 {
			must(t, s.Publish(t.Context(), cap.NoTx, "order", i))
		}
		captest.Drain(t, s.Bus)
		span, linked := s.spans(t, "process order", 1)[0], map[trace.SpanID]bool{}
		for _, link := range span.Links() {
			linked[link.SpanContext.SpanID()] = true
		}
		for _, created := range s.spans(t, "create order", 3) {
			if !linked[created.SpanContext().SpanID()] {
				t.Errorf("no link to %s", created.SpanContext().SpanID())
			}
		}
		if span.Parent().IsValid() || !inHandler.Equal(span.SpanContext()) {
			t.Errorf("the span has the parent %v, and the handler the span %v", span.Parent(), inHandler)
		}
		s.wantMetrics(t, map[string]float64{
			`messaging_client_consumed_messages_total "order"`: 3,
			`messaging_process_duration_seconds_count "order"`: 1,
		})
	})
}
