package telemetry

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

const (
	traceID   = "0123456789abcdef0123456789abcdef"
	sampled   = "00-" + traceID + "-0123456789abcdef-01"
	unsampled = "00-" + traceID + "-0123456789abcdef-00"
)

// request returns the context of an HTTP request with W3C headers.
func request(ctx context.Context, traceparent, tenant string) context.Context {
	header := http.Header{"Traceparent": {traceparent}, "Tracestate": {"vendor=x"}, "Baggage": {"tenant=" + tenant}}
	return propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{}).Extract(ctx, propagation.HeaderCarrier(header))
}

func wantChild(t *testing.T, span sdktrace.ReadOnlySpan, kind trace.SpanKind, parent trace.SpanContext) {
	t.Helper()
	if span.Parent().SpanID() != parent.SpanID() || span.SpanContext().TraceID() != parent.TraceID() || span.SpanKind() != kind {
		t.Errorf("%s is a %s span below %s, want a %s span below %s", span.Name(), span.SpanKind(), span.Parent().SpanID(), kind, parent.SpanID())
	}
	if links := span.Links(); kind != trace.SpanKindProducer && (len(links) != 1 || links[0].SpanContext.SpanID() != parent.SpanID()) {
		t.Errorf("%s has the links %v, want its creation span", span.Name(), links)
	}
}

// One process publishes, a second sends and fails twice, and a third succeeds and replies.
func TestOneTraceAcrossRetriesRestartsAndReplies(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		checkContext := func(ctx context.Context, _ int) error {
			if b, state := baggage.FromContext(ctx), trace.SpanContextFromContext(ctx).TraceState(); b.String() != "tenant=acme" || state.String() != "vendor=x" {
				t.Errorf("the handler has baggage %q and tracestate %q", b, state)
			}
			return nil
		}
		opts := options(subscribe.To("paid", checkContext), subscribe.Reply("order", func(ctx context.Context, n int) (int, error) {
			if info, _ := cap.InfoFromContext(ctx); info.Attempt < 3 {
				return 0, errors.Join(errors.New("declined"), checkContext(ctx, n))
			}
			return n, checkContext(ctx, n)
		}))
		opts.ImmediateRetries, opts.AllowedReplyTopics = 1, []string{"paid"}

		first, id := newService(t, opts, capotel.Config{}), cap.NewID()
		ctx, server := first.tracer.Start(request(t.Context(), sampled, "acme"), "POST /orders")
		must(t, first.Publish(ctx, cap.NoTx, "order", 42, cap.WithID(id), cap.WithReplyTo("paid")))
		second := start(t, opts, capotel.Config{})
		captest.Drain(t, second.Bus)
		must(t, second.Stop(t.Context()))
		third := start(t, opts, capotel.Config{})
		time.Sleep(5 * time.Minute)

		create := first.spans(t, "create order", 1)[0]
		wantChild(t, create, trace.SpanKindProducer, server.SpanContext())
		wantChild(t, second.spans(t, "send order", 1)[0], trace.SpanKindClient, create.SpanContext())
		attempts := append(second.spans(t, "process order", 2), third.spans(t, "process order", 1)...)
		for i, span := range attempts {
			wantChild(t, span, trace.SpanKindConsumer, create.SpanContext())
			wantAttributes(t, span, map[attribute.Key]string{
				"gocap.attempt": strconv.Itoa(i + 1), "messaging.system": "memqueue", "messaging.operation.type": "process", "messaging.message.id": id,
				"messaging.destination.name": "order", "messaging.consumer.group.name": "billing", "messaging.message.body.size": "2",
			})
			if failed := span.Status() == (sdktrace.Status{Code: codes.Error, Description: "declined"}); failed != (i < 2) {
				t.Errorf("attempt %d has status %v", i+1, span.Status())
			}
		}
		reply := third.spans(t, "create paid", 1)[0]
		wantChild(t, reply, trace.SpanKindProducer, attempts[2].SpanContext())
		wantAttributes(t, reply, map[attribute.Key]string{"messaging.message.conversation_id": id})
		wantChild(t, third.spans(t, "process paid", 1)[0], trace.SpanKindConsumer, reply.SpanContext())
		second.wantMetrics(t, map[string]float64{`gocap_takeovers_total box="published"`: 1})
	})
}

func TestMessageKeepsItsParentAndSamplingDecision(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		handled := make(chan trace.SpanContext, 10)
		s := start(t, options(subscribe.To("#", func(ctx context.Context, _ int) error {
			handled <- trace.SpanContextFromContext(ctx)
			return nil
		})), capotel.Config{})
		must(t, s.Publish(request(t.Context(), unsampled, "acme"), cap.NoTx, "unsampled", 1))
		if got := <-handled; got.IsSampled() || got.TraceID().String() != traceID {
			t.Errorf("an unsampled request arrives as %v", got)
		}
		must(t, s.Publish(t.Context(), cap.NoTx, "forwarded", 1, cap.WithHeader("traceparent", sampled)))
		if got := <-handled; got.TraceID().String() != traceID {
			t.Errorf("a forwarded message arrives in trace %s", got.TraceID())
		}
		must(t, s.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "root", Msg: 1}, cap.Outgoing{Topic: "root", Msg: 2}))
		captest.Drain(t, s.Bus)

		for _, operation := range []string{"create", "send", "process"} {
			s.spans(t, operation+" unsampled", 0)
		}
		sends := map[trace.TraceID]sdktrace.ReadOnlySpan{}
		for _, send := range s.spans(t, "send root", 2) {
			sends[send.SpanContext().TraceID()] = send
		}
		for _, create := range s.spans(t, "create root", 2) {
			if create.Parent().IsValid() {
				t.Error("a message published without a span has a parent")
			}
			wantChild(t, sends[create.SpanContext().TraceID()], trace.SpanKindClient, create.SpanContext())
		}
	})
}

func TestSampledOnlyOmitsTheContextOfUnsampledMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var s *service
		headers, traces := map[string]map[string]string{}, map[string]trace.SpanContext{}
		s = start(t, options(subscribe.To("#", func(ctx context.Context, _ int) error {
			info, _ := cap.InfoFromContext(ctx)
			topic := info.Message.Topic
			headers[topic], traces[topic] = info.Message.Headers, trace.SpanContextFromContext(ctx)
			if got := baggage.FromContext(ctx).String(); got != "tenant=acme" {
				t.Errorf("the handler of %s has baggage %q", topic, got)
			}
			_, query := s.tracer.Start(ctx, "query "+topic)
			query.End()
			if strings.HasSuffix(topic, ".next") {
				return nil
			}
			return s.Publish(ctx, nil, topic+".next", 1)
		})), capotel.Config{SampledOnly: true})
		for topic, traceparent := range map[string]string{"sampled": sampled, "unsampled": unsampled} {
			must(t, s.Publish(request(t.Context(), traceparent, "acme"), cap.NoTx, topic, 1))
			captest.Drain(t, s.Bus)
		}

		for _, topic := range []string{"sampled", "sampled.next"} {
			create := s.spans(t, "create "+topic, 1)[0].SpanContext()
			wantChild(t, s.spans(t, "send "+topic, 1)[0], trace.SpanKindClient, create)
			wantChild(t, s.spans(t, "process "+topic, 1)[0], trace.SpanKindConsumer, create)
			if got := s.spans(t, "query "+topic, 1)[0].SpanContext().TraceID().String(); got != traceID {
				t.Errorf("the handler of %s runs in trace %s", topic, got)
			}
		}
		for _, topic := range []string{"unsampled", "unsampled.next"} {
			for _, operation := range []string{"create", "send", "process", "query"} {
				s.spans(t, operation+" "+topic, 0)
			}
			if h, got := headers[topic], traces[topic]; h["traceparent"]+h["tracestate"] != "" || !got.IsValid() || got.IsSampled() {
				t.Errorf("%s arrives with the headers %v in trace %v", topic, h, got)
			}
			s.wantMetrics(t, map[string]float64{`messaging_process_duration_seconds_count messaging_destination_name="` + topic + `"`: 1})
		}
	})
}

// prefixedPropagator is W3C Trace Context under other header names.
type prefixedPropagator struct{ propagation.TraceContext }

func (p prefixedPropagator) Inject(ctx context.Context, to propagation.TextMapCarrier) {
	standard := propagation.MapCarrier{}
	p.TraceContext.Inject(ctx, standard)
	to.Set("x-traceparent", standard["traceparent"])
}

func (p prefixedPropagator) Extract(ctx context.Context, from propagation.TextMapCarrier) context.Context {
	return p.TraceContext.Extract(ctx, propagation.MapCarrier{"traceparent": from.Get("x-traceparent")})
}

func TestACustomPropagatorDecidesAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := start(t, options(subscribe.To("order", succeed)), capotel.Config{Propagator: prefixedPropagator{}})
		must(t, s.Publish(t.Context(), cap.NoTx, "order", 1, cap.WithHeader("traceparent", unsampled)))
		captest.Drain(t, s.Bus)
		create := s.spans(t, "create order", 1)[0].SpanContext()
		for _, name := range []string{"send order", "process order"} {
			if parent := s.spans(t, name, 1)[0].Parent(); parent.SpanID() != create.SpanID() {
				t.Errorf("the parent of %q is %v", name, parent)
			}
		}
	})
}

func TestAMessageWithoutAValidContextStartsATrace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := options(subscribe.To("order", succeed))
		s := start(t, opts, capotel.Config{})
		for _, traceparent := range []string{"", "00-garbage"} {
			opts.Transport.(*memqueue.Queue).Inject(&transport.Message{
				ID: cap.NewID(), Topic: "order", Headers: map[string]string{"traceparent": traceparent}, Body: []byte("1"),
			})
		}
		time.Sleep(time.Second)
		for _, span := range s.spans(t, "process order", 2) {
			if span.Parent().IsValid() || len(span.Links()) > 0 {
				t.Errorf("the span has the parent %v and links %v", span.Parent(), span.Links())
			}
		}
	})
}

func TestAFailedPublishEndsAllItsSpans(t *testing.T) {
	t.Parallel()
	s := newService(t, options(), capotel.Config{})
	err := s.PublishMany(t.Context(), nil, cap.Outgoing{Topic: "order", Msg: 1}, cap.Outgoing{Topic: "order", Msg: 2})
	if !errors.Is(err, cap.ErrNoTx) {
		t.Fatal(err)
	}
	for _, span := range s.spans(t, "create order", 2) {
		if span.Status().Code != codes.Error {
			t.Errorf("status %v, want an error", span.Status())
		}
	}
	s.wantMetrics(t, map[string]float64{
		`messaging_client_operation_duration_seconds_count error_type="_OTHER"`: 1,
		`gocap_published_total error_type="_OTHER"`:                             2,
	})
}

func TestOwnHooksRunAndOversizedBaggageIsLeftOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var headers map[string]string
		var span trace.SpanContext
		opts := options(subscribe.To("order", succeed))
		opts.MaxHeaderBytes = 1024
		opts.SendTrace = &processor.Trace{Publish: func(_ context.Context, m *cap.Message) { m.Headers["own"] = "kept" }}
		opts.HandleTrace = &subscribe.Trace{Handle: func(ctx context.Context, info cap.Info) (context.Context, func(error)) {
			headers, span = info.Message.Headers, trace.SpanContextFromContext(ctx)
			return ctx, nil
		}}
		s := start(t, opts, capotel.Config{})
		must(t, s.Publish(request(t.Context(), sampled, strings.Repeat("x", 2000)), cap.NoTx, "order", 1))
		captest.Drain(t, s.Bus)
		if headers["own"] != "kept" || headers["baggage"] != "" || !strings.Contains(headers["traceparent"], traceID) {
			t.Errorf("headers: %v", headers)
		}
		if !span.Equal(s.spans(t, "process order", 1)[0].SpanContext()) {
			t.Error("the application's hook does not see the process span")
		}
	})
}

func TestInstrumentRejectsMisuse(t *testing.T) {
	t.Parallel()
	bus := captest.New(t)
	if _, err := capotel.Instrument(bus, capotel.Config{}); !errors.Is(err, cap.ErrStarted) {
		t.Errorf("a running bus: %v", err)
	}
	if _, err := capotel.Instrument(nil, capotel.Config{}); err == nil {
		t.Error("a nil bus was accepted")
	}
	_, err := capotel.Instrument(bus, capotel.Config{MaxTopics: -1, CountInterval: -1})
	if err == nil || !strings.Contains(err.Error(), "MaxTopics") || !strings.Contains(err.Error(), "CountInterval") {
		t.Errorf("negative settings: %v", err)
	}
}
