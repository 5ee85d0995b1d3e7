package telemetry

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.44.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestAttributesEqualThoseOfPackageSemconv(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := options(subscribe.To("order", func(context.Context, int) error { return errors.New("declined") }))
		opts.Transport = addressed{opts.Transport, "mq:5672 / router"}
		s, id := start(t, opts, capotel.Config{}), cap.NewID()
		must(t, s.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "order", Msg: 1}, cap.Outgoing{
			Topic: "order", Msg: 295, Opts: []cap.PublishOption{cap.WithID(id), cap.WithHeader(transport.HeaderCorrelationID, "c1")},
		}))
		captest.Drain(t, s.Bus)
		synctest.Wait()
		var got []attribute.KeyValue
		for _, span := range s.recorder.Ended() {
			if scope := span.InstrumentationScope(); scope.Name == capotel.ScopeName && scope.SchemaURL != semconv.SchemaURL {
				t.Errorf("%s has the schema %s", span.Name(), scope.SchemaURL)
			}
			got = append(got, span.Attributes()...)
		}
		for _, want := range []attribute.KeyValue{
			semconv.MessagingSystemKey.String("gocap"), semconv.MessagingDestinationName("order"), semconv.MessagingConsumerGroupName("billing"),
			semconv.MessagingOperationName("send"), semconv.MessagingOperationTypeProcess, semconv.MessagingBatchMessageCount(2),
			semconv.MessagingMessageID(id), semconv.MessagingMessageConversationID("c1"), semconv.MessagingMessageBodySize(3),
			semconv.ServerAddress("mq"), semconv.ServerPort(5672), semconv.ErrorTypeOther,
		} {
			if !slices.Contains(got, want) {
				t.Errorf("no span has %s=%s", want.Key, want.Value)
			}
		}
	})
}

func TestTheRandomFlagIsPropagated(t *testing.T) {
	t.Parallel()
	span := trace.SpanContextFromContext(request(t.Context(), sampled, "acme")).WithTraceFlags(trace.FlagsRandom)
	got := publishedHeaders(trace.ContextWithSpanContext(t.Context(), span), t, capotel.Config{})["traceparent"]
	if want := sampled[:len(sampled)-2] + trace.FlagsRandom.String(); got != want {
		t.Errorf("traceparent is %q, want %q", got, want)
	}
}
