package ordering

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// Three instances publish in turn. The first message of each key fails until another publisher's has been handled.
func TestDefaultOrderIsKeptForEachPublisher(t *testing.T) {
	t.Parallel()
	eachStorage(t, func(t *testing.T, store storage.Storage, usesTx bool) {
		t.Helper()
		const each, foreign = 15, -1
		keys := []string{"short", strings.Repeat("k", storage.MaxKeyBytes)}
		seen := map[string]*harness.Journal{keys[0]: {}, keys[1]: {}}
		var calls atomic.Int64
		var conflicts harness.Journal
		handle := func(ctx context.Context, m turn) error {
			if usesTx {
				if _, err := cap.TxFromContext(ctx); err != nil {
					return err
				}
			}
			if m.N == 0 && seen[m.Key].Len() == 0 {
				conflicts.Add(m.Key)
				return errors.New("conflict")
			}
			if calls.Add(1)%5 == 0 {
				return errors.New("not now")
			}
			return seen[m.Key].Handle(ctx, strconv.Itoa(m.N))
		}
		queue := memqueue.New(memqueue.Config{})
		buses := make([]*cap.Bus, 3)
		for i := range buses {
			buses[i] = harness.StartBus(t, store, queue, harness.WithSubscriptions(harness.Subscribe("turn", handle, subscribe.FailedRetryCount(10_000))))
		}
		want := []string{fmt.Sprint(foreign)}
		for n := range each {
			want = append(want, fmt.Sprint(n))
			for _, key := range keys {
				harness.Must(t, buses[n%len(buses)].Publish(t.Context(), cap.NoTx, "turn", turn{key, n}, cap.WithKey(key)))
			}
		}
		conflicts.WaitFor(t, keys)
		other := harness.StartBus(t, memstore.New(memstore.Config{}), queue, func(o *cap.Options) { o.DefaultGroupName = "another-service" })
		for _, key := range keys {
			harness.Must(t, other.Publish(t.Context(), cap.NoTx, "turn", turn{key, foreign}, cap.WithKey(key)))
			seen[key].WaitFor(t, want)
			if got := slices.Compact(seen[key].Entries()); !slices.Equal(got, want) { // a commit that fails repeats its call
				t.Errorf("handled %q of key %.10s, want %q", got, key, want)
			}
		}
	})
}
