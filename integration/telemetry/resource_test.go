package telemetry

import (
	"errors"
	"testing"

	"go.opentelemetry.io/otel/sdk/resource"
	older "go.opentelemetry.io/otel/semconv/v1.26.0"
)

// "Updating the SDK" in docs/metrics.md has this error and its remedy.
func TestResourceOfAnOlderSemconvMergesWithoutItsSchema(t *testing.T) {
	t.Parallel()
	name := older.ServiceName("shop")
	if _, err := resource.Merge(resource.Default(), resource.NewWithAttributes(older.SchemaURL, name)); !errors.Is(err, resource.ErrSchemaURLConflict) {
		t.Errorf("with the schema: %v", err)
	}
	merged, err := resource.Merge(resource.Default(), resource.NewSchemaless(name))
	if got, _ := merged.Set().Value(name.Key); err != nil || got != name.Value {
		t.Errorf("without it, the service is %q: %v", got.AsString(), err)
	}
}
