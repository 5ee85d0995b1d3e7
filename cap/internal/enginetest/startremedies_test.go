package enginetest

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// The tests in this file follow the remedies that docs/deploying.md gives for a refusal of Start.

func removeFromTest(t *testing.T, r *testrig.Rig, name string) operator.Removal {
	t.Helper()
	removal, err := r.MustOperator(t).RemoveSubscription(t.Context(), operator.SubscriptionID{Group: "test", Subscriber: name}, operator.RemoveOptions{})
	testrig.MustDo(t, err)
	return removal
}

func TestStepsOfAMergerHandleEachMessageOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, j := onBroker(t, cap.Options{}), testrig.NewJournal()
		placed, refunded := subscribe.To("order.placed", j.Handler), subscribe.To("order.refunded", j.Handler)
		merged := subscribe.To("order.*", j.Handler, subscribe.Name("order.placed"))
		running := beside(t, r, placed, refunded).Started(t)
		deploy := func(subs ...subscribe.Subscription) {
			next := beside(t, r, subs...).Started(t)
			testrig.MustDo(t, running.Stop(t.Context()))
			running = next
		}
		var want []string
		// publish also waits until all messages are handled.
		publish := func() {
			for _, topic := range []string{"order.placed", "order.refunded"} {
				want = append(want, fmt.Sprint("order ", len(want)))
				testrig.MustDo(t, running.Publish(t.Context(), cap.NoTx, topic, want[len(want)-1], cap.WithKey("k")))
				testrig.Elapse(2 * time.Second)
			}
		}
		publish()
		wantRefusal(t, beside(t, r, merged), "docs/deploying.md#merging-subscriptions")

		deploy(placed)
		wantRefusal(t, beside(t, r, merged), "docs/deploying.md#merging-subscriptions")
		if removal := removeFromTest(t, running, "order.refunded"); removal.Done != 0 {
			t.Errorf("the removal has given up %d messages", removal.Done)
		}
		deploy(merged)
		publish()

		deploy(placed, refunded) // the rollback
		testrig.Elapse(time.Minute)
		removeFromTest(t, running, "order.*")
		publish()

		deploy(placed) // the second attempt, within UnhandledAfter
		removeFromTest(t, running, "order.refunded")
		deploy(merged)
		publish()

		testrig.Elapse(24 * time.Hour)
		j.Want(t, want...)
		for _, rec := range r.Store.Records(storage.Inbox) {
			if rec.LastError != "" {
				t.Errorf("a row of %s has the error %s", rec.Subscriber, rec.LastError)
			}
		}
	})
}

// orderService deploys the releases of a service, and publishes its topics.
type orderService struct {
	t       *testing.T
	running *testrig.Rig
	sent    []string
}

func (s *orderService) deploy(subs ...subscribe.Subscription) {
	next := beside(s.t, s.running, subs...).Started(s.t)
	testrig.MustDo(s.t, s.running.Stop(s.t.Context()))
	s.running = next
	testrig.Elapse(2 * time.Minute)
}

// publish also waits until all messages are handled.
func (s *orderService) publish() {
	for _, topic := range []string{"order.placed", "order.refunded"} {
		order := fmt.Sprint("order ", len(s.sent))
		s.sent = append(s.sent, order)
		testrig.MustDo(s.t, s.running.Publish(s.t.Context(), cap.NoTx, topic, order, cap.WithKey("k")))
		testrig.Elapse(2 * time.Second)
	}
}

func TestStepsOfASplitAndOfItsRollbackHandleEachMessageOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		whole := subscribe.To("order.*", j.Handler, subscribe.Name("order.placed"))
		placed, refunded := subscribe.To("order.placed", j.Handler), subscribe.To("order.refunded", j.Handler)
		s := &orderService{t: t, running: beside(t, onBroker(t, cap.Options{}), whole).Started(t)}
		s.publish()
		wantRefusal(t, beside(t, s.running, placed, refunded), "docs/deploying.md#splitting-a-subscription")

		s.deploy(placed)
		removeFromTest(t, s.running, "order.*")
		s.deploy(placed, refunded)
		s.publish()

		for range 2 { // a merger is the rollback of a split, and the reverse
			s.deploy(whole)
			removeFromTest(t, s.running, "order.refunded")
			s.publish()

			s.deploy(placed, refunded)
			removeFromTest(t, s.running, "order.*")
			s.publish()
		}
		testrig.Elapse(time.Hour)
		j.Want(t, s.sent...)
		if rows := s.running.Store.Records(storage.Inbox); len(rows) != len(s.sent) {
			t.Errorf("%d messages have %d rows", len(s.sent), len(rows))
		}
	})
}

func TestRefusalGivesTheCommandThatEndsIt(t *testing.T) {
	t.Parallel()
	name, inOrder := subscribe.Name, subscribe.OrderedWith
	for title, c := range map[string]struct {
		stored, next    release
		removed, quoted string
	}{
		"another name":     {release{on("order.*")}, release{on("order.placed")}, "order.*", "'order.*'"},
		"a name in words":  {release{on("a", name("Ann's mail"))}, release{on("a")}, "Ann's mail", `'Ann'\''s mail'`},
		"merged":           {release{on("a.b"), on("a.c")}, release{on("a.*", name("a.b"))}, "a.c", "a.c"},
		"another order":    {release{on("a", inOrder("x"))}, release{on("a", inOrder("y"))}, "x", "x"},
		"in a kept order":  {release{on("a", inOrder("x")), on("b", inOrder("x"))}, release{on("a", inOrder("x")), on("b", name("new"))}, "b", "b"},
		"in another group": {release{on("a"), on("b")}, release{on("a", subscribe.Group("own")), on("b")}, "a", "a"},
	} {
		t.Run(title, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := onBroker(t, cap.Options{})
				testrig.MustDo(t, beside(t, r, c.stored...).Started(t).Stop(t.Context()))
				next := beside(t, r, c.next...)
				wantRefusal(t, next, "`gocap unsubscribe test "+c.quoted+"`")
				removeFromTest(t, r, c.removed)
				next.Started(t)
			})
		})
	}
}

func TestSubscriptionForEachPodBecomesABroadcast(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, j := onBroker(t, cap.Options{}), testrig.NewJournal()
		first := beside(t, r, on("product.changed", subscribe.Name("cache-a"))).Started(t)
		wantRefusal(t, beside(t, r, on("product.changed", subscribe.Name("cache-b"))), "docs/deploying.md#if-start-refuses-a-subscription")

		cache := subscribe.To("product.changed", j.Handler, subscribe.Broadcast(func(context.Context) {}))
		pod := beside(t, r, cache).Started(t)
		beside(t, r, cache).Started(t)
		testrig.MustDo(t, first.Stop(t.Context()))
		removeFromTest(t, r, "cache-a")
		testrig.MustDo(t, pod.Publish(t.Context(), cap.NoTx, "product.changed", "lamp"))
		testrig.Elapse(time.Minute)
		j.Want(t, "lamp", "lamp")
	})
}

func TestTestsWithTheirOwnVersionsShareTables(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		topics := []string{"order.placed", "order.*", "#"}
		r := testrig.Running(t, cap.Options{}, on(topics[0]))
		wantRefusal(t, r.Again(t, cap.Options{}, on(topics[1])), "docs/deploying.md#if-start-refuses-a-subscription")
		for i, topic := range topics {
			j, version := testrig.NewJournal(), fmt.Sprint("test", i)
			bus := r.Again(t, cap.Options{Version: version, Transport: testrig.NewQueue()}, subscribe.To(topic, j.Handler)).Started(t)
			placeOrders(t, bus, version)
			j.Want(t, version)
		}
	})
}
