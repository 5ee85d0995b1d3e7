package cli

import (
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

// The first coordinators of a definition all try to store it.
func TestCoordinatorsStartTogether(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8)
		var subs []subscribe.Subscription
		for version := range 20 {
			def := saga.Definition[int]{Name: "order", Version: version + 1}
			def.Steps = []saga.Step[int]{{Name: "a", Action: saga.Send("a", func(n int) int { return n })}}
			subs = append(subs, def.Coordinator(subscribe.Group("g")))
		}
		queue, buses, errs := newQueue(), make([]*cap.Bus, 3), make([]error, 3)
		for i := range buses {
			buses[i] = harness.NewBus(t, store, queue, harness.WithSubscriptions(subs...))
		}
		harness.Concurrently(len(buses), len(buses), func(i int) { errs[i] = buses[i].Start(t.Context()) })
		for i, err := range errs {
			harness.Must(t, err)
			harness.Stop(t, buses[i])
		}
	})
}
