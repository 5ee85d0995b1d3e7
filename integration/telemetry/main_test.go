package telemetry

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel/attribute"
	otelprom "go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/metric"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// service is an instrumented bus with its own providers, as in a separate process.
type service struct {
	*cap.Bus

	tracer   trace.Tracer
	recorder *tracetest.SpanRecorder
	metrics  http.Handler
	gauges   metric.Registration
}

func options(subs ...subscribe.Subscription) cap.Options {
	return cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{},
		DefaultGroupName: "billing", Logger: slog.New(slog.DiscardHandler), Subscriptions: subs,
	}
}

func newService(t *testing.T, opts cap.Options, cfg capotel.Config) *service {
	t.Helper()
	bus, err := cap.New(opts)
	must(t, err)
	registry := prometheus.NewRegistry()
	exporter, err := otelprom.New(otelprom.WithRegisterer(registry))
	must(t, err)
	s := &service{Bus: bus, recorder: tracetest.NewSpanRecorder(), metrics: promhttp.HandlerFor(registry, promhttp.HandlerOpts{})}
	cfg.TracerProvider = sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(s.recorder))
	cfg.MeterProvider = sdkmetric.NewMeterProvider(sdkmetric.WithReader(exporter))
	s.tracer = cfg.TracerProvider.Tracer("test")
	s.gauges, err = capotel.Instrument(bus, cfg)
	must(t, err)
	t.Cleanup(func() { must(t, bus.Stop(context.WithoutCancel(t.Context()))) })
	return s
}

// start starts a service within a span, which no message must inherit.
func start(t *testing.T, opts cap.Options, cfg capotel.Config) *service {
	t.Helper()
	s := newService(t, opts, cfg)
	ctx, span := s.tracer.Start(t.Context(), "startup")
	defer span.End()
	must(t, s.Start(ctx))
	return s
}

// spans returns the ended spans of a name, of which there must be n.
func (s *service) spans(t *testing.T, name string, n int) []sdktrace.ReadOnlySpan {
	t.Helper()
	spans := slices.DeleteFunc(s.recorder.Ended(), func(span sdktrace.ReadOnlySpan) bool { return span.Name() != name })
	if len(spans) != n {
		t.Fatalf("%d spans are named %q, want %d", len(spans), name, n)
	}
	return spans
}

func (s *service) scrape() string { return get(s.metrics, "/metrics").Body.String() }

// values returns the samples for a metric name followed by label pairs.
func (s *service) values(t *testing.T, selector string) (values []float64) {
	t.Helper()
	parts := strings.Fields(selector)
	for line := range strings.Lines(s.scrape()) {
		if strings.HasPrefix(line, parts[0]+"{") && !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(line, p) }) {
			v, err := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
			must(t, err)
			values = append(values, v)
		}
	}
	return values
}

func (s *service) wantMetrics(t *testing.T, want map[string]float64) {
	t.Helper()
	for selector, value := range want {
		if got := s.values(t, selector); !slices.Equal(got, []float64{value}) {
			t.Errorf("%s is %v, want %v", selector, got, value)
		}
	}
}

func wantAttributes(t *testing.T, span sdktrace.ReadOnlySpan, want map[attribute.Key]string) {
	t.Helper()
	set := attribute.NewSet(span.Attributes()...)
	for key, value := range want {
		if got, ok := set.Value(key); ok && fmt.Sprint(got.AsInterface()) != value || !ok && value != "" {
			t.Errorf("%s: %s is %v, want %q", span.Name(), key, got.AsInterface(), value)
		}
	}
}

func get(h http.Handler, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w
}

func succeed(context.Context, int) error { return nil }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
