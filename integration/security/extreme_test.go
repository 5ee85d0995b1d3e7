package security

import (
	"context"
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
)

// largestOptions sets every number and duration to the maximum, unless Validate refuses it.
func largestOptions(o *cap.Options) {
	for _, v := range reflect.ValueOf(o).Elem().Fields() {
		if v.CanInt() {
			before := v.Int()
			if v.SetInt(math.MaxInt64 >> (64 - v.Type().Bits())); o.Validate() != nil {
				v.SetInt(before)
			}
		}
	}
	o.ImmediateRetries = 1
	o.FallbackWindow = 365 * 24 * time.Hour
	o.TopicNamePrefix = `'";--%_\ ?$1世` + strings.Repeat("x", 230)
}

func TestExtremeOptionsWorkOrAreRefused(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for _, name := range []string{"postgres, rabbitmq", "mariadb, memqueue", "sqlite, queue, postgres", "sqlite, queue, mariadb"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			site := limitSites()[name](t)
			var runs harness.Journal
			results := map[string]error{"succeeds": nil, "waits": errors.New("later"), "fails": subscribe.Reject(errors.New("never"))}
			handle := func(ctx context.Context, s string) error { runs.Add(s); return errors.Join(results[s], ctx.Err()) }
			bus := harness.StartBus(t, site.store, nil, site.change, harness.WithSubscriptions(harness.Subscribe("t", handle)), largestOptions)
			for body := range results {
				harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", body, cap.WithKey(body)))
				harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", body))
			}
			testwait.Eventually(t, "every outcome is stored", func() bool {
				h := bus.Health(t.Context())
				return runs.Count("succeeds") == 2 && runs.Count("fails") == 2 && runs.Count("waits") == 4 && h.OK && h.Handling.InHand+h.Sending.InHand == 0
			})
		})
	}
}
