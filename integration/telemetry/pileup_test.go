package telemetry

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"

	"github.com/capbus/gocap/cap"
)

func TestDurationsDoNotPileUpWhenCollectionsStop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var recorded atomic.Int64
		reader := sdkmetric.NewManualReader()
		bus := startWithReaders(t, sdkmetric.WithReader(reader), sdkmetric.WithExemplarFilter(func(context.Context) bool {
			recorded.Add(1) // the SDK asks for each value that it receives
			return false
		}))
		histograms(t.Context(), t, reader)
		recorded.Store(0)
		const messages = 640
		for range messages {
			must(t, bus.Publish(request(t.Context(), unsampled, "acme"), cap.NoTx, "order", 1))
		}
		drain(t, bus, messages)
		if got := recorded.Load(); got < 2*messages {
			t.Errorf("the SDK has received %d durations, want those of creating and processing %d messages", got, messages)
		}
	})
}
