package tx

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// In due order, the probes would need five minutes to reach a good message.
func TestProbesSampleTheBacklogOfEachDatabase(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		for _, locked := range []bool{false, true} {
			t.Run("locked="+strconv.FormatBool(locked), func(t *testing.T) {
				t.Parallel()
				const bad, all = 300, 320
				var found atomic.Bool
				sub := harness.Subscribe("import", func(_ context.Context, n int) error {
					if n < bad {
						return errors.New("invalid address")
					}
					found.Store(true)
					return nil
				}, subscribe.CircuitBreaker(subscribe.BreakerConfig{MaxProbeInterval: time.Second}))
				store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 0)
				bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(sub), func(o *cap.Options) { o.UseStorageLock = locked })
				group := bus.Health(t.Context()).Groups[0].Name
				harness.Must(t, bus.Pause(group))
				msgs := make([]cap.Outgoing, all)
				for n := range msgs {
					msgs[n] = cap.Outgoing{Topic: "import", Msg: n}
				}
				for _, some := range [][]cap.Outgoing{msgs[:bad], msgs[bad:]} {
					harness.Must(t, bus.PublishMany(t.Context(), cap.NoTx, some...))
					testwait.Eventually(t, "they are sent", func() bool { return bus.Health(t.Context()).Unsent.Age == 0 })
				}
				harness.Must(t, bus.Resume(group))
				testwait.Eventually(t, "a good message is probed", found.Load)
			})
		}
	})
}
