package telemetry

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/subscribe"
)

// histograms collects metrics and returns the histogram points by operation.
func histograms(ctx context.Context, t *testing.T, reader sdkmetric.Reader) map[string]metricdata.HistogramDataPoint[float64] {
	t.Helper()
	var data metricdata.ResourceMetrics
	must(t, reader.Collect(ctx, &data))
	points := map[string]metricdata.HistogramDataPoint[float64]{}
	for _, scope := range data.ScopeMetrics {
		for _, m := range scope.Metrics {
			histogram, _ := m.Data.(metricdata.Histogram[float64])
			for _, point := range histogram.DataPoints {
				operation, _ := point.Attributes.Value("messaging.operation.name")
				points[operation.AsString()] = point
			}
		}
	}
	return points
}

// startWithReaders starts a bus, in a sampled span, whose handler takes one second.
func startWithReaders(t *testing.T, providerOptions ...sdkmetric.Option) *cap.Bus {
	t.Helper()
	bus, err := cap.New(options(subscribe.To("order", func(context.Context, int) error {
		time.Sleep(time.Second)
		return nil
	}, subscribe.Concurrency(16))))
	must(t, err)
	_, err = capotel.Instrument(bus, capotel.Config{
		TracerProvider: sdktrace.NewTracerProvider(), MeterProvider: sdkmetric.NewMeterProvider(providerOptions...),
	})
	must(t, err)
	must(t, bus.Start(request(t.Context(), sampled, "startup")))
	t.Cleanup(func() { must(t, bus.Stop(context.WithoutCancel(t.Context()))) })
	return bus
}

func TestEachCollectionHasAllDurations(t *testing.T) {
	t.Parallel()
	dropCounters := sdkmetric.NewView(sdkmetric.Instrument{Kind: sdkmetric.InstrumentKindObservableCounter},
		sdkmetric.Stream{Aggregation: sdkmetric.AggregationDrop{}})
	for name, views := range map[string][]sdkmetric.View{"all metrics": nil, "counters dropped": {dropCounters}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				readers := []sdkmetric.Reader{sdkmetric.NewManualReader(), sdkmetric.NewManualReader()}
				bus := startWithReaders(t, sdkmetric.WithReader(readers[0]), sdkmetric.WithReader(readers[1]), sdkmetric.WithView(views...))
				var total uint64
				for round, messages := range []uint64{1, 1, 63, 64, 65, 0, 200} {
					for range messages {
						must(t, bus.Publish(request(t.Context(), unsampled, "acme"), cap.NoTx, "order", 1))
					}
					drain(t, bus, messages)
					total += messages
					got := histograms(t.Context(), t, readers[round%2])
					if create, process := got["create"], got["process"]; create.Count != total || process.Count != total || process.Sum != float64(total) {
						t.Fatalf("after %d messages: %d created, %d processed in %v s", total, create.Count, process.Count, process.Sum)
					}
				}
			})
		})
	}
}

func TestExemplarsComeOnlyFromSampledMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		reader := sdkmetric.NewManualReader()
		bus := startWithReaders(t, sdkmetric.WithReader(reader))
		scrape := request(t.Context(), sampled, "scrape")
		histograms(scrape, t, reader)
		const orderTrace = "fedcba9876543210fedcba9876543210"
		for _, traceparent := range []string{unsampled, "00-" + orderTrace + "-0123456789abcdef-01", unsampled} {
			must(t, bus.Publish(request(t.Context(), traceparent, "acme"), cap.NoTx, "order", 1))
			captest.Drain(t, bus)
		}
		got := histograms(scrape, t, reader)
		for _, operation := range []string{"create", "process"} {
			if point := got[operation]; point.Count != 3 || len(point.Exemplars) != 1 || trace.TraceID(point.Exemplars[0].TraceID).String() != orderTrace {
				t.Errorf("%s has %d values and the exemplars %v, want 3 and the sampled order's", operation, point.Count, point.Exemplars)
			}
		}
		if point := got["send"]; point.Count != 3 || len(point.Exemplars) != 0 {
			t.Errorf("send has %d values and the exemplars %v, want 3 and none, because a batch has no single trace", point.Count, point.Exemplars)
		}
	})
}

// drain waits for the messages of a bus from startWithReaders. It first lets the time of their
// handlers pass, because Drain lists all pending messages ten times a second.
func drain(t *testing.T, bus *cap.Bus, messages uint64) {
	t.Helper()
	for range messages / 16 {
		time.Sleep(time.Second)
	}
	captest.Drain(t, bus)
}
