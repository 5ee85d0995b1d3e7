package telemetry

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/subscribe"
)

func TestTheTenantIsOnSpansButNotOnMetrics(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := options(subscribe.To("one", succeed), subscribe.ToBatch("batch", func(context.Context, []int) error { return nil }))
		opts.TenantHeader = "tenant"
		s := start(t, opts, capotel.Config{})
		for _, topic := range []string{"one", "batch"} {
			must(t, s.Publish(cap.ContextWithTenant(t.Context(), "acme"), cap.NoTx, topic, 1))
			time.Sleep(5 * time.Second)
			for _, operation := range []string{"create ", "send ", "process "} {
				wantAttributes(t, s.spans(t, operation+topic, 1)[0], map[attribute.Key]string{"gocap.tenant": "acme"})
			}
		}
		if strings.Contains(s.scrape(), "acme") {
			t.Error("a metric names the tenant")
		}
	})
}
