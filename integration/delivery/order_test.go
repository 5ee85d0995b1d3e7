package delivery

import (
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestClockThatStepsBackDoesNoHarm: what is published with ids of an earlier time than
// others have, as a clock that has stepped back makes them, is sent all the same,
// in the order in which it was published.
func TestClockThatStepsBackDoesNoHarm(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		var j harness.Journal
		bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", j.Handle, subscribe.Ordered())))
		const n = 40
		var ids []string
		for range n {
			ids = append(ids, cap.NewID())
		}
		for i := range n {
			id := ids[n-1-i] // each is older than the one before
			if i%10 == 9 {
				id = cap.NewID()
			}
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", fmt.Sprint(i), cap.WithKey("k"), cap.WithID(id)))
		}
		j.Wait(t, n)
		harness.WaitIdle(t, store.DB())
		if !slices.IsSortedFunc(j.Entries(), byNumber) || len(j.Entries()) != n {
			t.Errorf("handled %q", j.Entries())
		}
	})
}

// TestLateCommitIsNotSkipped: a transaction that has its place in the table long before
// others, and commits long after them, is not passed over; nor by any group.
func TestLateCommitIsNotSkipped(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for _, kind := range []string{"postgres", "mariadb"} { // SQLite has one that writes at a time
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			store := harness.NewStore(t, kind)
			var one, two harness.Journal
			bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), func(o *cap.Options) { o.PollInterval = 20 * time.Millisecond },
				harness.WithSubscriptions(harness.Subscribe("t", one.Handle), subscribe.To("t", two.Handle, subscribe.Group("h"))))
			var mu sync.Mutex
			var want []string
			const rounds = 10
			harness.Concurrently(rounds, 3, func(i int) {
				ids := []string{fmt.Sprint("late ", i)}
				err := store.DB().Transaction(func(late *gorm.DB) error {
					if err := bus.Publish(t.Context(), late, "t", ids[0]); err != nil {
						return err
					}
					for n := range 5 { // get their places later, and are done first
						ids = append(ids, fmt.Sprint("early ", i, "-", n))
						if err := bus.Publish(t.Context(), cap.NoTx, "t", ids[n+1]); err != nil {
							return err
						}
					}
					one.WaitFor(t, ids[1:])
					two.WaitFor(t, ids[1:])
					time.Sleep(100 * time.Millisecond) // several scans go behind them
					return nil
				})
				if err != nil {
					t.Error(err)
				}
				mu.Lock()
				want = append(want, ids...)
				mu.Unlock()
			})
			one.Wait(t, len(want))
			two.Wait(t, len(want))
			harness.WaitIdle(t, store.DB())
			one.Exactly(t, want)
			two.Exactly(t, want)
		})
	}
}

// TestKeyKeepsItsOrderBehindAFailedSend: messages of one key, each in a transaction of its own, are
// handled as they were published; one that fails to be sent holds up those behind
// it, and nothing else.
func TestKeyKeepsItsOrderBehindAFailedSend(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, kind := range harness.Kinds() {
		t.Run(kind+", memqueue", func(t *testing.T) {
			t.Parallel()
			q := memqueue.New(memqueue.Config{})
			var mu sync.Mutex
			failed := 0
			q.SetFaults(memqueue.Faults{Refuse: func(m *transport.Message) error {
				mu.Lock()
				defer mu.Unlock()
				if string(m.Body) == `"100"` && failed < 2 {
					failed++
					return fmt.Errorf("%w: not now", transport.ErrRejected)
				}
				return nil
			}})
			inOrder(t, harness.NewStore(t, kind), harness.WithQueue(q))
			if failed != 2 {
				t.Errorf("message 100 failed %d times: the test shows nothing", failed)
			}
		})
		t.Run(kind+", rabbitmq", func(t *testing.T) {
			t.Parallel()
			inOrder(t, harness.NewStore(t, kind), harness.NewRabbit(t).Options)
		})
	}
}

func inOrder(t *testing.T, store *gormstore.Store, change func(*cap.Options)) {
	t.Helper()
	var keyed, free harness.Journal
	bus := harness.StartBus(t, store, nil, change, harness.WithSubscriptions(
		subscribe.To("keyed", keyed.Handle, subscribe.Group("handled"), subscribe.Ordered()),
		subscribe.To("free", free.Handle, subscribe.Group("effects"))))
	const n = 200
	for i := range n {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "keyed", fmt.Sprint(i), cap.WithKey("k")))
	}
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "free", "x"))
	free.Wait(t, 1)
	keyed.Wait(t, n)
	harness.WaitIdle(t, store.DB())
	if len(keyed.Entries()) != n || !slices.IsSortedFunc(keyed.Entries(), byNumber) {
		t.Errorf("handled %d, want %d in order: %q", len(keyed.Entries()), n, keyed.Entries())
	}
}

func byNumber(a, b string) int {
	x, _ := strconv.Atoi(a)
	y, _ := strconv.Atoi(b)
	return x - y
}
