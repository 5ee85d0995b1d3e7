package compare

import (
	"context"
	"database/sql"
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
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/subscribe"
)

// RunOtel measures the overhead of capotel. It takes the flags of Run. Many short
// turns are needed to resolve a difference of a few percent.
func RunOtel(ctx context.Context, args []string) error {
	return Run(ctx, append([]string{"-stages=otel", "-runs=2000", "-budget=10m", "-out="}, args...))
}

// otelOverhead runs from publishers to handlers. The baseline is a bus without
// instrumentation.
func otelOverhead(o options) []scenario {
	plain := func(context.Context, *site, *cap.Bus) error { return nil }
	row := func(name string, messages int, w otelWork) scenario {
		return scenario{
			stage: "OpenTelemetry, " + name, storage: "postgres", transport: "rabbitmq " + o.queue,
			workers: publishers, keep: true, connected: true,
			variants: []variant{
				{raw, messages, otelBus(w, plain)},
				{"control", messages, otelBus(w, plain)}, // a ratio other than 1 is noise or bias
				{"traceparent header alone", messages, otelBus(w, addFixedTraceparent)},
				{"metrics, 1% sampling", messages, otelBus(w, withOtel(capotel.Config{}))},
				{"metrics, SampledOnly", messages, otelBus(w, withOtel(capotel.Config{SampledOnly: true}))},
			},
		}
	}
	return []scenario{
		row("in a business transaction", 400, otelWork{perTx: 1, business: true}),
		row("1 per transaction", 400, otelWork{perTx: 1}), row("100 per transaction", 2400, otelWork{perTx: 100}),
	}
}

// otelWork is what each transaction of a publisher does.
type otelWork struct {
	perTx    int  // messages
	business bool // it also inserts an order, as in the stage "whole"
}

// addFixedTraceparent shows what carrying a W3C header costs without any instrumentation.
func addFixedTraceparent(_ context.Context, _ *site, bus *cap.Bus) error {
	return bus.AddTrace(&processor.Trace{Publish: func(_ context.Context, m *cap.Message) {
		m.Headers["traceparent"] = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-00"
	}}, nil)
}

func otelBus(w otelWork, instrument func(context.Context, *site, *cap.Bus) error) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		e, perTx := postgresEngine(), w.perTx
		store, err := e.open(ctx, s)
		if err != nil {
			return nil, err
		}
		pool, err := store.DB().DB()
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
		if err == nil {
			err = instrument(ctx, s, bus)
		}
		if err != nil {
			return nil, err
		}
		s.later(bus.Stop)
		msgs := slices.Repeat([]cap.Outgoing{{Topic: topic, Msg: json.RawMessage(s.body())}}, perTx)
		publish := func(ctx context.Context) error { return bus.PublishMany(ctx, cap.NoTx, msgs...) }
		if w.business {
			publish = inSQL(func(ctx context.Context, tx *sql.Tx) error { return bus.PublishMany(ctx, tx, msgs...) }).business(pool, e.insertOrder)
		}
		rounds := max(1, s.messages/perTx/publishers)
		total := rounds * perTx * publishers
		return func(ctx context.Context) (measure, error) {
			handled.Store(newTally(total))
			return timed(total, func() error {
				if err := work(publishers, func() (err error) {
					for i := 0; i < rounds && err == nil; i++ {
						err = publish(ctx)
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

func withOtel(cfg capotel.Config) func(context.Context, *site, *cap.Bus) error {
	return func(ctx context.Context, s *site, bus *cap.Bus) error { return s.instrument(ctx, bus, cfg) }
}

// instrument uses the SDK, but exports nothing. Gauges cost time per collection, not
// per message, so metrics are collected only before the first turn, which puts capotel
// in its steady state, and after the last, where the collection is timed.
func (s *site) instrument(ctx context.Context, bus *cap.Bus, cfg capotel.Config) error {
	reader := sdkmetric.NewManualReader()
	traces := sdktrace.NewTracerProvider(sdktrace.WithBatcher(tracetest.NewNoopExporter()),
		sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(0.01))))
	s.later(traces.Shutdown)
	s.later(func(ctx context.Context) error {
		m, err := timed(1, func() error { return reader.Collect(ctx, &metricdata.ResourceMetrics{}) })
		fmt.Printf("  one collection of all metrics: %.0f ms\n", 1000/m.rate)
		return err
	})
	cfg.TracerProvider = traces
	cfg.MeterProvider = sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))
	if _, err := capotel.Instrument(bus, cfg); err != nil {
		return err
	}
	return reader.Collect(ctx, &metricdata.ResourceMetrics{})
}
