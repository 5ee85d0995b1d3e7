package jobs

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// startProcess starts a bus with a memqueue of its own, which does not retry an unroutable job during a test.
func startProcess(t *testing.T, store storage.Storage, change ...func(*cap.Options)) *cap.Bus {
	t.Helper()
	patient := func(o *cap.Options) { o.FailedRetryInterval = harness.Never }
	first := []func(*cap.Options){harness.WithSubscriptions(), patient}
	return harness.StartBus(t, store, memqueue.New(memqueue.Config{}), append(first, change...)...)
}

// publishMixed publishes jobs named from to to-1. Every second has the key "k", which begins its name.
func publishMixed(t *testing.T, bus *cap.Bus, topic string, from, to int) (names []string) {
	t.Helper()
	for n := from; n < to; n++ {
		name := fmt.Sprintf("%03d", n)
		var options []cap.PublishOption
		if n%2 == 0 {
			name = "k" + name
			options = append(options, cap.WithKey("k"))
		}
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, topic, name, options...))
		names = append(names, name)
	}
	return names
}

func TestJobsReachTheProcessWithTheirHandler(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		dsn := harness.NewDSN(t, kind)
		open := func() harness.Store { return harness.OpenAnyStore(t, kind, dsn, 6) }
		j := new(harness.Journal)
		usual := harness.Subscribe("usual", j.Handle)
		store := open()
		api := startProcess(t, store, func(o *cap.Options) { o.AllowUnroutable = true })
		awaitUnroutable := func(topic string) {
			testwait.Eventually(t, "a job is unroutable", func() bool {
				waiting := operator.Filter{Box: operator.Published, Topic: topic, States: []operator.State{operator.Retrying}}
				page, err := operatorOf(t, api).List(t.Context(), waiting, operator.Page{})
				harness.Must(t, err)
				return len(page.Messages) > 0
			})
		}

		want := publishMixed(t, api, "usual", 0, 20)
		awaitUnroutable("usual")
		old := startProcess(t, open(), harness.WithSubscriptions(usual))
		j.Wait(t, len(want))

		want = append(want, publishMixed(t, old, "newer", 20, 40)...)
		awaitUnroutable("newer")
		startProcess(t, open(), harness.WithSubscriptions(usual, harness.Subscribe("newer", j.Handle, subscribe.Ordered())))
		j.Wait(t, len(want))

		want = append(want, publishMixed(t, old, "newer", 40, 60)...)
		want = append(want, publishMixed(t, api, "newer", 60, 80)...)
		j.Wait(t, len(want))
		harness.WaitStoreIdle(t, store)
		j.Exactly(t, want)
		keyed := slices.DeleteFunc(j.Entries(), func(name string) bool { return !strings.HasPrefix(name, "k") })
		if !slices.IsSorted(keyed) {
			t.Errorf("the jobs of the key ran as %q", keyed)
		}
		harness.Must(t, api.Flush(t.Context()))
	})
}

// withoutPolls makes a job that is not announced wait longer than a test does.
func withoutPolls(o *cap.Options) {
	o.PollInterval = time.Hour
	o.FallbackWindow = 4 * time.Hour
}
