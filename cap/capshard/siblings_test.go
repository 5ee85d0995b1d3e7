package capshard_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

func TestShardKeepsTheOrderAcrossSiblings(t *testing.T) {
	t.Parallel()
	for name, isDown := range map[string]bool{"directly": false, "through the home inbox": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newService(t)
				s.cfg.Options.FailedRetryCount = 1000
				var repaired atomic.Bool
				place := func(ctx context.Context, text string) error {
					if !repaired.Load() {
						return errors.New("no price")
					}
					return s.handle(ctx, text)
				}
				s.down.Store(isDown)
				s.start(subscribe.To("placed", place), subscribe.To("cancelled", s.handle))
				publish := func(topic, key string) {
					must(t, s.Home().Publish(cap.ContextWithTenant(t.Context(), "b"), cap.NoTx, topic, topic+" "+key, cap.WithKey(key)))
				}
				publish("placed", "k")
				publish("cancelled", "k")
				publish("cancelled", "other")
				if isDown {
					s.want(time.Minute)
					if rows := s.homeRows().Rows; len(rows) != 3 {
						t.Fatalf("the home inbox has %d rows, want 3", len(rows))
					}
					s.down.Store(false)
				}
				s.want(2*time.Minute, "b:cancelled other")
				repaired.Store(true)
				s.want(10*time.Minute, "b:placed k", "b:cancelled k")
			})
		})
	}
}
