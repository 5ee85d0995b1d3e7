package enginetest

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func placeOrders(t *testing.T, r *testrig.Rig, bodies ...string) {
	t.Helper()
	for _, body := range bodies {
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "order.placed", body, cap.WithKey("k")))
		testrig.Elapse(2 * time.Second)
	}
}

func TestAnInstanceStoresMessagesForTheSubscriptionsOfOthers(t *testing.T) {
	t.Parallel()
	for _, option := range []subscribe.Option{subscribe.Concurrency(1), subscribe.Ordered()} {
		synctest.Test(t, func(t *testing.T) {
			audited, added := testrig.NewJournal(), testrig.NewJournal()
			audit := subscribe.To("#", audited.Handler, option)
			old := testrig.Running(t, cap.Options{}, audit)
			next := old.Again(t, cap.Options{Transport: old.Options().Transport}, audit, subscribe.To("order.placed", added.Handler, option)).Started(t)
			testrig.Elapse(7 * time.Second)
			testrig.MustDo(t, next.Stop(t.Context()))
			testrig.Elapse(30 * time.Second)
			placeOrders(t, old, "1", "2")
			testrig.MustDo(t, next.Start(t.Context()))
			testrig.Elapse(time.Second)
			placeOrders(t, old, "3", "4")
			added.Want(t, "1", "2", "3", "4")

			testrig.MustDo(t, next.Stop(t.Context()))
			testrig.Elapse(70 * time.Second)
			placeOrders(t, old, "5")
			audited.Want(t, "1", "2", "3", "4", "5")
			for _, rec := range old.Store.Records(storage.Inbox) {
				if rec.Status != storage.Succeeded {
					t.Errorf("after the rollback, a row of %s is %s", rec.Subscriber, rec.State())
				}
			}
		})
	}
}

func TestASubscriptionWithTwoNamesDuringARolloutGetsAMessageOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, audit := testrig.NewJournal(), subscribe.To("#", testrig.NewJournal().Handler)
		r := testrig.Running(t, cap.Options{}, audit)
		for _, topic := range []string{"order.placed", "order.*"} {
			r.Again(t, cap.Options{Transport: r.Options().Transport}, audit, subscribe.To(topic, j.Handler)).Started(t)
		}
		testrig.Elapse(7 * time.Second)
		placeOrders(t, r, "1", "2", "3", "4", "5", "6")
		testrig.Elapse(2 * time.Minute)
		j.Want(t, "1", "2", "3", "4", "5", "6")
	})
}

// inboxStates counts the rows of a subscription and topic by their state and error text.
func inboxStates(r *testrig.Rig, subscriber, topic string) map[string]int {
	states := map[string]int{}
	for _, rec := range r.Store.Records(storage.Inbox) {
		if rec.Subscriber == subscriber && rec.Topic == topic {
			states[strings.TrimSpace(rec.State().String()+" "+rec.LastError)]++
		}
	}
	return states
}

const skippedState = "succeeded skipped: its subscription was removed"

func TestASubscriptionWithANewTopicGetsNoMessageOfTheOldOne(t *testing.T) {
	t.Parallel()
	for name, options := range map[string][]subscribe.Option{
		"plain":    nil,
		"ordered":  {subscribe.Ordered(), subscribe.HoldOnFailure()},
		"key runs": {subscribe.Ordered(), subscribe.SharedTx(8)},
		"limits":   {subscribe.RateLimit(5, time.Second), subscribe.CircuitBreaker(subscribe.BreakerConfig{})},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				placed, paid := testrig.NewJournal(), testrig.NewJournal()
				audit, ship := subscribe.To("order.#", testrig.Discard[string]), append(options, subscribe.Name("ship"))
				// The new release starts first, so that it is the active receiver of an ordered queue.
				next := testrig.Running(t, cap.Options{UnhandledAfter: 10 * time.Minute}, audit, subscribe.To("order.paid", paid.Handler, ship...))
				testrig.Elapse(500 * time.Millisecond)
				old := next.Again(t, cap.Options{Transport: next.Options().Transport}, audit, subscribe.To("order.placed", placed.Handler, ship...)).Started(t)
				testrig.Elapse(7 * time.Second)
				placeOrders(t, next, "1", "2", "3", "4")
				testrig.Elapse(10 * time.Minute)
				if got := placed.Sorted(); !slices.Equal(got, []string{"1", "2", "3", "4"}) {
					t.Errorf("while both releases ran, the old one got %q", got)
				}

				testrig.MustDo(t, old.Stop(t.Context()))
				placeOrders(t, next, "5", "6")
				testrig.MustDo(t, next.Publish(t.Context(), cap.NoTx, "order.paid", "paid", cap.WithKey("k")))
				testrig.Elapse(2 * time.Minute)
				paid.Want(t, "paid")
				for range 15 {
					testrig.Elapse(time.Minute)
					if h := next.Health(t.Context()); !h.OK {
						t.Fatalf("Health reports %q", h.Reasons)
					}
				}
				if got := inboxStates(next, "ship", "order.placed"); !maps.Equal(got, map[string]int{"succeeded": 4}) {
					t.Errorf("the rows of the old topic are %v", got)
				}
				if got := inboxStates(next, "gocap-removed-topic:ship", "order.placed"); !maps.Equal(got, map[string]int{skippedState: 2}) {
					t.Errorf("the rows that were set aside are %v", got)
				}
			})
		})
	}
}

func TestARolledBackTopicGetsItsMessagesWhenItReturns(t *testing.T) {
	t.Parallel()
	for _, option := range []subscribe.Option{subscribe.Concurrency(1), subscribe.Ordered()} {
		synctest.Test(t, func(t *testing.T) {
			audited := testrig.NewJournal()
			shipped := testrig.NewJournal()
			audit := subscribe.To("#", audited.Handler)
			ship := func(topic string) subscribe.Subscription {
				return subscribe.To(topic, shipped.Handler, subscribe.Name("ship"), option)
			}
			old := testrig.Running(t, cap.Options{}, audit, ship("order.paid"))
			next := old.Again(t, cap.Options{Transport: old.Options().Transport}, audit, ship("order.*")).Started(t)
			testrig.Elapse(7 * time.Second)
			testrig.MustDo(t, next.Stop(t.Context()))
			placeOrders(t, old, "1", "2", "3")
			testrig.Elapse(10 * time.Minute)
			testrig.MustDo(t, next.Start(t.Context()))
			testrig.Elapse(2 * time.Minute)
			if got := shipped.Sorted(); !slices.Equal(got, []string{"1", "2", "3"}) {
				t.Errorf("the release that returned got %q", got)
			}
			audited.Want(t, "1", "2", "3")
		})
	}
}

func TestMessagesAfterTheRemovalOfASubscriptionRaiseNoAlert(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		shipped, alerts, audit := testrig.NewJournal(), testrig.NewJournal(), subscribe.To("order.#", testrig.Discard[string])
		next := testrig.Running(t, cap.Options{
			UnhandledAfter:          2 * time.Minute,
			FailedThresholdCallback: func(_ context.Context, f cap.FailedInfo) { alerts.Add(string(f.Message.Body)) },
		}, audit)
		old := next.Again(t, cap.Options{Transport: next.Options().Transport}, audit, subscribe.To("order.placed", shipped.Handler)).Started(t)
		testrig.Elapse(7 * time.Second)
		testrig.MustDo(t, old.Pause("test"))
		placeOrders(t, next, "before", "before")
		testrig.MustDo(t, old.Stop(t.Context()))
		placeOrders(t, next, "after")
		testrig.Elapse(5 * time.Minute)
		alerts.Want(t, `"before"`, `"before"`)
		if got := inboxStates(next, "order.placed", "order.placed"); got[skippedState] != 1 {
			t.Fatalf("the rows are %v", got)
		}

		testrig.MustDo(t, old.Start(t.Context()))
		op, err := old.Operator()
		testrig.MustDo(t, err)
		_, err = op.RequeueMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Succeeded}, ErrorText: "skipped"}, operator.Bulk{})
		testrig.MustDo(t, err)
		testrig.Elapse(5 * time.Second)
		shipped.Want(t, "after")
	})
}
