package enginetest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// unbindingQueue records the calls of Unbind, which take a time.
type unbindingQueue struct {
	remoteQueue

	calls *testrig.Journal
	takes time.Duration
}

func (q unbindingQueue) Unbind(_ context.Context, group string, topics ...string) error {
	time.Sleep(q.takes)
	q.calls.Add(fmt.Sprint("unbind ", group, topics))
	return nil
}

func withUnbinding(t *testing.T, takes time.Duration) (r *testrig.Rig, calls *testrig.Journal) {
	t.Helper()
	calls = testrig.NewJournal()
	return testrig.New(t, cap.Options{Transport: unbindingQueue{remoteQueue{testrig.NewQueue()}, calls, takes}}), calls
}

func remove(t *testing.T, r *testrig.Rig, name string, opts operator.RemoveOptions) (operator.Removal, error) {
	t.Helper()
	return r.MustOperator(t).RemoveSubscription(t.Context(), operator.SubscriptionID{Group: "test", Subscriber: name}, opts)
}

func TestOperatorRemovesASubscription(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, calls := withUnbinding(t, 0)
		j := testrig.NewJournal()
		kept, dropped := on("order.*"), subscribe.To("order.placed", j.Handler)
		old := beside(t, r, kept, dropped).Started(t)
		bus := beside(t, r, kept).Started(t)
		if _, err := remove(t, r, "order.placed", operator.RemoveOptions{}); !errors.Is(err, operator.ErrSubscriptionRuns) {
			t.Errorf("while an instance has it: %v", err)
		}
		if _, err := remove(t, r, "typo", operator.RemoveOptions{}); !errors.Is(err, operator.ErrNoSuchSubscription) {
			t.Errorf("with an unknown name: %v", err)
		}
		testrig.MustDo(t, old.Stop(t.Context()))
		placeOrders(t, bus, "1", "2", "3")
		for _, opts := range []operator.RemoveOptions{{DryRun: true}, {}} {
			stats, err := r.MustOperator(t).Stats(t.Context())
			if err != nil || len(stats.Absent) != 1 || stats.Absent[0].Subscriber != "order.placed" {
				t.Errorf("absent are %+v, %v", stats.Absent, err)
			}
			if got, err := remove(t, r, "order.placed", opts); err != nil || got.Done != 3 || !slices.Equal(got.Topics, []string{"order.placed"}) {
				t.Errorf("with %+v: %+v, %v", opts, got, err)
			}
		}
		placeOrders(t, bus, "4", "5", "6")
		if got := inboxStates(r, "order.placed", "order.placed"); !maps.Equal(got, map[string]int{"failed " + storage.GivenUpError: 3}) {
			t.Errorf("its rows are %v", got)
		}
		calls.Want(t)
		audit, err := r.MustOperator(t).Audit(t.Context(), "", 10)
		if err != nil || !slices.ContainsFunc(audit, func(e operator.AuditEntry) bool { return e.Action == operator.ActionRemoveSubscription }) {
			t.Errorf("the audit log is %+v, %v", audit, err)
		}
		if again, err := remove(t, r, "order.placed", operator.RemoveOptions{}); err != nil || again.Done != 0 {
			t.Errorf("a second time: %+v, %v", again, err)
		}

		beside(t, r, dropped).Started(t) // it is known, although it now lacks the other
		placeOrders(t, bus, "7")
		j.Want(t, "7")
	})
}

func TestStartWaitsUntilItsGroupIsUnbound(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, calls := withUnbinding(t, 8*time.Second)
		testrig.MustDo(t, beside(t, r, on("b")).Started(t).Stop(t.Context()))
		beside(t, r, on("a", subscribe.Group("other"))).Started(t)
		_, err := remove(t, r, "b", operator.RemoveOptions{})
		testrig.MustDo(t, err)
		testrig.Elapse(5 * time.Second)
		beside(t, r, on("c")).Started(t) // it may share the binding of b
		calls.Add("started")
		testrig.Elapse(time.Minute)
		calls.Want(t, "unbind test.v1[b]", "started")
	})
}

func TestRemovalKeepsTheQueueOfAGroupThatHasMoved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, calls := withUnbinding(t, 0)
		testrig.MustDo(t, beside(t, r, on("b")).Started(t).Stop(t.Context()))
		beside(t, r, on("a", subscribe.Group("other"))).Started(t)
		if got, err := remove(t, r, "b", operator.RemoveOptions{KeepQueue: true}); err != nil || len(got.Queues)+len(got.Unbound) > 0 {
			t.Errorf("got %+v, %v", got, err)
		}
		testrig.Elapse(time.Minute)
		calls.Want(t)
		if stats, err := r.MustOperator(t).Stats(t.Context()); err != nil || len(stats.Absent) > 0 {
			t.Errorf("absent are %+v, %v", stats.Absent, err)
		}
	})
}

// takenOverQueue shows a consumer of the group "test" once another service has taken that over.
type takenOverQueue struct {
	unbindingQueue

	takenOver *atomic.Bool
}

func (q takenOverQueue) Consumers(_ context.Context, src transport.Source) (int, error) {
	if src.Group == "test.v1" && q.takenOver.Load() {
		return 1, nil
	}
	return 0, nil
}

func TestRemovalUnbindsOnlyAQueueWithoutConsumers(t *testing.T) {
	t.Parallel()
	for takenOver, want := range map[bool][]string{false: {"unbind test.v1[b]"}, true: nil} {
		synctest.Test(t, func(t *testing.T) {
			calls := testrig.NewJournal()
			queue := takenOverQueue{unbindingQueue{remoteQueue{testrig.NewQueue()}, calls, 0}, new(atomic.Bool)}
			r := testrig.New(t, cap.Options{Transport: queue})
			testrig.MustDo(t, beside(t, r, on("b")).Started(t).Stop(t.Context()))
			queue.takenOver.Store(takenOver)
			beside(t, r, on("a", subscribe.Group("other"))).Started(t)
			_, err := remove(t, r, "b", operator.RemoveOptions{})
			testrig.MustDo(t, err)
			testrig.Elapse(time.Minute)
			calls.Want(t, want...)
		})
	}
}

func TestRemovalAllowsANewNameAndItsRollback(t *testing.T) {
	t.Parallel()
	for _, next := range []subscribe.Subscription{on("t", subscribe.Name("new")), on("t", subscribe.Group("own"))} {
		synctest.Test(t, func(t *testing.T) {
			r := onBroker(t, cap.Options{})
			old := beside(t, r, on("t")).Started(t)
			testrig.MustDo(t, old.Stop(t.Context()))
			_, err := remove(t, r, "t", operator.RemoveOptions{})
			testrig.MustDo(t, err)
			testrig.MustDo(t, beside(t, r, next).Started(t).Stop(t.Context()))
			testrig.MustDo(t, old.Start(t.Context()))
		})
	}
}

func TestRemovalIsRefusedForAHandlerThatRunsInAnOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := onBroker(t, cap.Options{})
		testrig.MustDo(t, beside(t, r, on("a")).Started(t).Stop(t.Context()))
		beside(t, r, on("a", subscribe.OrderedWith("x"))).Started(t)
		if _, err := remove(t, r, "a", operator.RemoveOptions{}); !errors.Is(err, operator.ErrSubscriptionRuns) {
			t.Errorf("got %v", err)
		}
	})
}

func TestRemovedBroadcastIsDropped(t *testing.T) {
	t.Parallel()
	cache := subscribe.Broadcast(func(context.Context) {})
	for dropped, topic := range map[string]string{"stock.changed": "stock.changed", "price.*": "price.raised"} {
		synctest.Test(t, func(t *testing.T) {
			r, calls := withUnbinding(t, 0)
			kept := on("price.changed", cache)
			testrig.MustDo(t, beside(t, r, kept, on(dropped, cache)).Started(t).Stop(t.Context()))
			bus := beside(t, r, kept).Started(t)
			testrig.Elapse(time.Minute)
			id := operator.SubscriptionID{Group: "test.broadcast", Subscriber: dropped}
			_, err := r.MustOperator(t).RemoveSubscription(t.Context(), id, operator.RemoveOptions{})
			testrig.MustDo(t, err)
			publishKeyed(t, bus, topic, "1")
			wantRowsOf(t, r, topic, nil)
			testrig.Elapse(time.Minute)
			calls.Want(t)
		})
	}
}
