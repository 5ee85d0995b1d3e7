package enginetest

import (
	"context"
	"errors"
	"maps"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestPlainSubscriptionKeepsTheOrderOfKeysOnThreeInstances(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r := testrig.NewJournal(), testrig.New(t, cap.Options{})
		var failed sync.Map
		handle := func(ctx context.Context, body string) error {
			n, _ := strconv.Atoi(body)
			testrig.Pause(time.Duration(n*7%10) * time.Millisecond)
			if _, again := failed.LoadOrStore(n, true); n%13 == 0 && !again {
				return errors.New("once")
			}
			return j.Handler(ctx, body)
		}
		for range 3 {
			r = r.Again(t, cap.Options{ImmediateRetries: -1}, subscribe.To("t", handle)).Started(t)
		}
		testrig.PublishNumbers(t, r, "t", 600, 20)
		testrig.Elapse(time.Minute)
		testrig.WantNumbers(t, j, 600, 20)
	})
}

// The handler has an optimistic lock, and version 2 arrives first.
func TestDefaultOrderIsThatOfEachPublisher(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, version string) error {
			if version != strconv.Itoa(len(j.All())+1) {
				return errors.New("an earlier version is missing")
			}
			return j.Handler(ctx, version)
		}))
		other := r.Again(t, cap.Options{Storage: testrig.NewStore(), DefaultGroupName: "other"}).Started(t)
		publishWithKey(t, other, "k", "2", "3")
		testrig.Elapse(time.Second / 2)
		publishWithKey(t, r, "k", "1")
		testrig.Elapse(5 * time.Second)
		j.Is(t, "1", "2", "3")

		found, err := r.MustOperator(t).List(t.Context(), operator.Filter{Box: operator.Received, Key: "k"}, operator.Page{})
		if err != nil || len(found.Messages) != 3 || found.Messages[0].Key != "k" {
			t.Errorf("an operator finds %+v by the key, with the error %v", found.Messages, err)
		}
	})
}

// Both publishers are in this program, and so have the same file name. The payment arrives before its order.
func TestServicesWithoutANameAreTwoPublishers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("placed", j.Handler), subscribe.To("paid", func(ctx context.Context, body string) error {
			if len(j.All()) == 0 {
				return errors.New("the order is missing")
			}
			return j.Handler(ctx, body)
		}))
		for _, topic := range []string{"paid", "placed"} {
			publisher, err := cap.New(cap.Options{Storage: testrig.NewStore(), Transport: r.Options().Transport, Registry: &subscribe.Registry{}})
			testrig.MustDo(t, err)
			testrig.MustDo(t, publisher.Start(t.Context()))
			testrig.MustDo(t, publisher.Publish(t.Context(), cap.NoTx, topic, topic, cap.WithKey("k")))
			testrig.Elapse(time.Second / 2)
			testrig.MustDo(t, publisher.Stop(t.Context()))
		}
		testrig.Elapse(2 * time.Minute)
		j.Is(t, "placed", "paid")
	})
}

// The handler is that of docs/batches.md.
func TestBatchHandlerChargesEachOrderOfAKeyOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		charged := testrig.NewJournal()
		declinedUntil := time.Now().Add(10 * time.Second)
		r := testrig.Running(t, cap.Options{}, subscribe.ToBatch("t", func(ctx context.Context, orders []string) error {
			failed := subscribe.BatchErrors{}
			for i, order := range orders {
				if order == "1" && time.Now().Before(declinedUntil) {
					failed[i] = errors.New("declined")
				} else {
					failed[i] = charged.Handler(ctx, order)
				}
			}
			return failed
		}))
		publishWithKey(t, r, "k", "1", "2", "3", "4", "5")
		testrig.Elapse(time.Minute)
		charged.Is(t, "1", "2", "3", "4", "5")
	})
}

func TestAKeyNeverEndsTheRetriesSooner(t *testing.T) {
	t.Parallel()
	for _, count := range []int{1, 3, 4, 6, 20, 50} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			attempts := map[string][]time.Duration{}
			begun := time.Now()
			r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(_ context.Context, body string) error {
				mu.Lock()
				defer mu.Unlock()
				attempts[body] = append(attempts[body], time.Since(begun).Truncate(time.Second))
				return errors.New("unavailable")
			}, subscribe.FailedRetryCount(count)))
			publishWithKey(t, r, "k", "keyed")
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "plain"))
			testrig.Elapse(time.Duration(count+5) * time.Minute)

			mu.Lock()
			defer mu.Unlock()
			keyed := attempts["keyed"]
			if len(keyed) != count || len(attempts["plain"]) != count || keyed[count-1] < time.Duration(count-3)*time.Minute {
				t.Errorf("FailedRetryCount(%d): the attempts were at %v", count, attempts)
			}
			if count > 4 && keyed[3] > 5*time.Second {
				t.Errorf("FailedRetryCount(%d): the key makes no retry come sooner: %v", count, keyed)
			}
		})
	}
}

func TestInstancesThatStartTogetherAreOnePublisher(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		base := testrig.New(t, cap.Options{})
		slow := faultstore.Wrap(base.Store, faultstore.Hooks{Before: func(context.Context, faultstore.Call) error {
			testrig.Pause(10 * time.Millisecond)
			return nil
		}})
		var starting sync.WaitGroup
		for i := range 5 {
			r := base.Again(t, cap.Options{Storage: slow, AllowUnroutable: true})
			starting.Go(func() {
				r.Started(t)
				copied := cap.WithHeader(wire.HeaderPublisher, "copied")
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", i, copied, cap.WithKey(strconv.Itoa(i))))
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", i, copied))
			})
		}
		base.Again(t, cap.Options{}, subscribe.To("t", testrig.Discard[int])).Started(t)
		starting.Wait()
		testrig.Elapse(time.Minute)
		publishers := map[string]int{}
		for _, m := range base.Queue.Sent() {
			if id := m.Headers[wire.HeaderPublisher]; (id == "") != (m.Headers[transport.HeaderKey] == "") || id == "copied" {
				t.Errorf("a message has the headers %q", m.Headers)
			}
			publishers[m.Headers[wire.HeaderPublisher]]++
		}
		if len(publishers) != 2 || publishers[""] != 5 {
			t.Errorf("the messages of each publisher: %v; want five with one id, and five without a key", publishers)
		}
	})
}

// storageCalls counts the calls that some messages without a key take.
func storageCalls(t *testing.T, opts ...subscribe.Option) (calls map[string]int) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		counted := map[string]int{}
		var counting atomic.Bool
		store := faultstore.Wrap(testrig.NewStore(), faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			mu.Lock()
			defer mu.Unlock()
			if counting.Load() {
				counted[c.Method]++
			}
			return nil
		}})
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{Storage: store}, subscribe.To("t", j.Handler, opts...))
		testrig.Elapse(time.Minute)
		counting.Store(true)
		for range 200 {
			testrig.PublishNumbers(t, r, "t", 1, 0)
			testrig.Elapse(100 * time.Millisecond)
		}
		j.Wait(t, 200)
		mu.Lock()
		defer mu.Unlock()
		calls = maps.Clone(counted)
	})
	return calls
}

func TestMessagesWithoutAKeyCostNoMoreStatements(t *testing.T) {
	t.Parallel()
	plain, unordered := storageCalls(t), storageCalls(t, subscribe.Unordered())
	for method, n := range plain {
		const jitter = 10 // of the periodic calls
		if n > unordered[method]+jitter {
			t.Errorf("%d calls of %s, and %d with Unordered", n, method, unordered[method])
		}
	}
}

// switchedQueue has a single receiver only for an ordered source, as NATS and Redis do.
type switchedQueue struct {
	transport.Transport

	ordered *atomic.Int32 // calls of Receive
}

func (q switchedQueue) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if src.Ordered {
		q.ordered.Add(1)
	}
	src.MayOrder = false
	src.KeepsKeys = nil
	return q.Transport.Receive(ctx, src, deliver)
}

func TestGroupGetsASingleReceiverFromItsFirstKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, base := testrig.NewJournal(), testrig.New(t, cap.Options{})
		queue := switchedQueue{base.Queue, new(atomic.Int32)}
		start := func() *testrig.Rig {
			return base.Again(t, cap.Options{Transport: queue, ConsumerCount: 2}, subscribe.To("t", j.Handler)).Started(t)
		}
		r := start()
		testrig.Elapse(time.Second) // the wrapper declares no queue before it receives
		testrig.PublishNumbers(t, r, "t", 10, 0)
		testrig.Elapse(time.Second)
		if n := queue.ordered.Load(); n != 0 || len(j.All()) != 10 {
			t.Fatalf("without keys: %d ordered receivers, and %d messages are handled", n, len(j.All()))
		}
		publishWithKey(t, r, "k", "first")
		testrig.Elapse(time.Second)
		if n := queue.ordered.Load(); n != 1 || len(j.All()) != 11 {
			t.Fatalf("after a key: %d ordered receivers, and %d messages are handled", n, len(j.All()))
		}
		start()
		testrig.Elapse(time.Second)
		if n := queue.ordered.Load(); n != 2 {
			t.Errorf("%d ordered receivers after another instance has started, want 2", n)
		}
		if failed := len(base.Store.Records(storage.Inbox)) - len(j.All()); failed != 0 {
			t.Errorf("%d rows were not handled", failed)
		}
	})
}
