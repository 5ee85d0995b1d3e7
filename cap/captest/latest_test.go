package captest_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/subscribe"
)

// In virtual time, the later versions all wait when the first call ends. So the last replaces others in every run.
func TestDisturbLeavesTheLatestVersion(t *testing.T) {
	t.Parallel()
	const versions = 6
	var most int64
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			var last, callsOfLast atomic.Int64
			bus := captest.New(t, subscribe.To("price", func(_ context.Context, n int64) error {
				time.Sleep(10 * time.Millisecond)
				last.Store(n)
				if n == versions {
					callsOfLast.Add(1)
				}
				return nil
			}, subscribe.Ordered(), subscribe.LatestOnly()))
			for n := range int64(versions) {
				publishNumber(t, bus, "price", n+1, cap.WithKey("tea"))
				synctest.Wait()
			}
			captest.RequireHandled(t, bus)
			if got := last.Load(); got != versions {
				t.Errorf("the price is that of version %d", got)
			}
			most = max(most, callsOfLast.Load())
		})
	})
	if most != 2 {
		t.Errorf("the last version was handled at most %d times, want 2", most)
	}
}
