package shards_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMetricsAndTheDashboardNameEachShard(t *testing.T) {
	t.Parallel()
	var handled harness.Journal
	set, err := capshard.New(capshard.Config{
		Options: harness.Options(memstore.New(memstore.Config{}), memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("order", handled.Handle))),
		Shards:  map[string]storage.Storage{"europe": memstore.New(memstore.Config{}), "america": memstore.New(memstore.Config{})},
		ShardOf: func(context.Context, *cap.Message) (string, error) { return "europe", nil },
	})
	harness.Must(t, err)
	reader, password := metric.NewManualReader(), cap.NewID()
	provider := metric.NewMeterProvider(metric.WithReader(reader))
	cfg := dashboard.Config{Authorizer: dashboard.BasicAuth(dashboard.Account{Name: "ops", Password: password, Role: dashboard.Operator})}
	for name, bus := range set.All() {
		cfg.Services = append(cfg.Services, dashboard.Service{Name: name, Bus: bus})
		_, err := capotel.Instrument(bus, capotel.Config{MeterProvider: provider, Attributes: []attribute.KeyValue{attribute.String("shard", name)}})
		harness.Must(t, err)
	}
	harness.Must(t, set.Start(t.Context()))
	defer func() { harness.Must(t, set.Stop(t.Context())) }()
	harness.Must(t, set.Home().Publish(t.Context(), cap.NoTx, "order", "1"))
	handled.Wait(t, 1)

	var collected metricdata.ResourceMetrics
	harness.Must(t, reader.Collect(t.Context(), &collected))
	measured := map[string]bool{}
	for _, m := range collected.ScopeMetrics[0].Metrics {
		gauge, _ := m.Data.(metricdata.Gauge[int64])
		for _, point := range gauge.DataPoints {
			shard, _ := point.Attributes.Value("shard")
			measured[shard.AsString()] = true
		}
	}
	d, err := dashboard.New(cfg)
	harness.Must(t, err)
	defer d.Close()
	request, page := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil), httptest.NewRecorder()
	request.SetBasicAuth("ops", password)
	d.ServeHTTP(page, request)
	for name := range set.All() {
		if shown := strings.Contains(page.Body.String(), name); !shown || !measured[name] {
			t.Errorf("%s: in the dashboard %t (status %d), in the metrics %t", name, shown, page.Code, measured[name])
		}
	}
}
