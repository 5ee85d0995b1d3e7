package compare

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync/atomic"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/subscribe"
)

// RunOtel measures the overhead of capotel. It takes the flags of Run. Many short
// turns are needed to resolve a difference of a few percent.
func RunOtel(ctx context.Context, args []string) error {
	return Run(ctx, append([]string{"-stages=otel", "-runs=200", "-budget=100s", "-out="}, args...))
}

// otelOverhead runs from publishers to handlers. The baseline is a bus without
// instrumentation.
func otelOverhead(o options) []scenario {
	row := func(perTx, messages int) scenario {
		return scenario{
			stage: fmt.Sprintf("OpenTelemetry, %d per transaction", perTx), storage: "postgres", transport: "rabbitmq " + o.queue,
			workers: publishers, keep: true,
			variants: []variant{{raw, messages, otelBus(perTx, false)}, {"metrics, 1% sampling", messages, otelBus(perTx, true)}},
		}
	}
	return []scenario{row(1, 400), row(100, 2400)}
}

func otelBus(perTx int, instrumented bool) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		store, _, err := s.store(ctx)
		if err != nil {
			return nil, err
		}
		broker, err := s.whereto(ctx, false)
		if err != nil {
			return nil, err
		}
		var handled atomic.Pointer[tally]
		o := busOptions(store, broker, subscribe.To(topic, func(context.Context, json.RawMessage) error {
			handled.Load().add(1)
			return nil
		}))
		o.DefaultGroupName = s.group()
		bus, err := cap.New(o)
		if err == nil && instrumented {
			err = s.instrument(bus)
		}
		if err != nil {
			return nil, err
		}
		s.later(bus.Stop)
		msgs := slices.Repeat([]cap.Outgoing{{Topic: topic, Msg: json.RawMessage(s.body())}}, perTx)
		rounds := max(1, s.messages/perTx/publishers)
		total := rounds * perTx * publishers
		return func(ctx context.Context) (measure, error) {
			handled.Store(newTally(total))
			return timed(total, func() error {
				if err := work(publishers, func() (err error) {
					for i := 0; i < rounds && err == nil; i++ {
						err = bus.PublishMany(ctx, cap.NoTx, msgs...)
					}
					return err
				}); err != nil {
					return err
				}
				return handled.Load().wait(ctx)
			})
		}, bus.Start(ctx)
	}
}

// instrument uses the SDK, but exports nothing. Gauges cost time per collection, not
// per message, so one collection is timed separately at the end.
func (s *site) instrument(bus *cap.Bus) error {
	reader := sdkmetric.NewManualReader()
	traces := sdktrace.NewTracerProvider(sdktrace.WithBatcher(tracetest.NewNoopExporter()),
		sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(0.01))))
	s.later(traces.Shutdown)
	s.later(func(ctx context.Context) error {
		m, err := timed(1, func() error { return reader.Collect(ctx, &metricdata.ResourceMetrics{}) })
		fmt.Printf("  one collection of all metrics: %.0f ms\n", 1000/m.rate)
		return err
	})
	_, err := capotel.Instrument(bus, capotel.Config{TracerProvider: traces, MeterProvider: sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))})
	return err
}
