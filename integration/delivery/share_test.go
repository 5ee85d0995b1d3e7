package delivery

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
)

// TestBacklogMovesToNewInstances: an instance whose handlers hang goes on receiving, and
// later instances handle its backlog once, in order and with exact attempts.
func TestBacklogMovesToNewInstances(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	harness.EachDeployment(t, func(t *testing.T, start harness.StartInstance) {
		t.Helper()
		const plain, keyed, keys = 700, 100, 20
		var handled, fast harness.Journal
		subscriptions := func(wait func()) func(*cap.Options) {
			handle := func(ctx context.Context, n int) error {
				wait()
				if info, _ := cap.InfoFromContext(ctx); n%50 == 0 && info.Attempt < 3 {
					return errors.New("not yet")
				}
				return handled.Handle(ctx, strconv.Itoa(n))
			}
			return harness.WithSubscriptions(harness.Subscribe("fast", fast.Handle), harness.Subscribe("plain", handle, subscribe.Concurrency(1)),
				harness.Subscribe("keyed", handle, subscribe.Concurrency(1), subscribe.Ordered()))
		}
		hang := make(chan struct{})
		release := sync.OnceFunc(func() { close(hang) })
		defer release()
		first := start(subscriptions(func() { <-hang }))
		msgs, want := make([]cap.Outgoing, keyed+plain), make([]string, keyed+plain)
		for n := range msgs {
			msgs[n], want[n] = cap.Outgoing{Topic: "plain", Msg: n}, strconv.Itoa(n)
			if n < keyed {
				msgs[n].Topic, msgs[n].Opts = "keyed", []cap.PublishOption{cap.WithKey(strconv.Itoa(n % keys))}
			}
		}
		harness.Must(t, first.Bus.PublishMany(t.Context(), cap.NoTx, msgs...))
		harness.Must(t, first.Bus.Flush(t.Context()))
		harness.Must(t, first.Bus.Publish(t.Context(), cap.NoTx, "fast", "x"))
		fast.Wait(t, 1)

		start(subscriptions(func() {}))
		start(subscriptions(func() {}))
		handled.Wait(t, len(msgs)-1-keyed/keys) // all but one plain message and one key
		release()
		handled.WaitExactly(t, first.Store.DB(), want)
		order := handled.Entries()
		for n := keys; n < keyed; n++ {
			if slices.Index(order, want[n]) < slices.Index(order, want[n-keys]) {
				t.Errorf("%d overtook %d", n, n-keys)
			}
		}
		harness.SameElements(t, harness.Strings(t, first.Store.DB(), "SELECT sum(retries) FROM cap_received"), []string{strconv.Itoa(2 * len(msgs) / 50)})
	})
}
