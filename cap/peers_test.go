package cap_test

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func (r *rig) placeOrders(t *testing.T, bodies ...string) {
	t.Helper()
	for _, body := range bodies {
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "order.placed", body, cap.WithKey("k")))
		elapse(2 * time.Second)
	}
}

func TestAnInstanceStoresMessagesForTheSubscriptionsOfOthers(t *testing.T) {
	t.Parallel()
	for _, option := range []subscribe.Option{subscribe.Concurrency(1), subscribe.Ordered()} {
		synctest.Test(t, func(t *testing.T) {
			audited, added := newJournal(), newJournal()
			audit := subscribe.To("#", audited.handler, option)
			old := running(t, cap.Options{}, audit)
			next := old.again(t, cap.Options{Transport: old.Options().Transport}, audit, subscribe.To("order.placed", added.handler, option)).start(t)
			elapse(7 * time.Second)
			mustDo(t, next.Stop(t.Context()))
			elapse(30 * time.Second)
			old.placeOrders(t, "1", "2")
			mustDo(t, next.Start(t.Context()))
			elapse(time.Second)
			old.placeOrders(t, "3", "4")
			added.want(t, "1", "2", "3", "4")

			mustDo(t, next.Stop(t.Context()))
			elapse(70 * time.Second)
			old.placeOrders(t, "5")
			audited.want(t, "1", "2", "3", "4", "5")
			for _, rec := range old.store.Records(storage.Inbox) {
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
		j, audit := newJournal(), subscribe.To("#", newJournal().handler)
		r := running(t, cap.Options{}, audit)
		for _, topic := range []string{"order.placed", "order.*"} {
			r.again(t, cap.Options{Transport: r.Options().Transport}, audit, subscribe.To(topic, j.handler)).start(t)
		}
		elapse(7 * time.Second)
		r.placeOrders(t, "1", "2", "3", "4", "5", "6")
		elapse(2 * time.Minute)
		j.want(t, "1", "2", "3", "4", "5", "6")
	})
}

// inboxStates counts the rows of a subscription and topic by their state and error text.
func (r *rig) inboxStates(subscriber, topic string) map[string]int {
	states := map[string]int{}
	for _, rec := range r.store.Records(storage.Inbox) {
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
				placed, paid := newJournal(), newJournal()
				audit, ship := subscribe.To("order.#", discard[string]), append(options, subscribe.Name("ship"))
				// The new release starts first, so that it is the active receiver of an ordered queue.
				next := running(t, cap.Options{UnhandledAfter: 10 * time.Minute}, audit, subscribe.To("order.paid", paid.handler, ship...))
				elapse(500 * time.Millisecond)
				old := next.again(t, cap.Options{Transport: next.Options().Transport}, audit, subscribe.To("order.placed", placed.handler, ship...)).start(t)
				elapse(7 * time.Second)
				next.placeOrders(t, "1", "2", "3", "4")
				elapse(10 * time.Minute)
				if got := placed.sorted(); !slices.Equal(got, []string{"1", "2", "3", "4"}) {
					t.Errorf("while both releases ran, the old one got %q", got)
				}

				mustDo(t, old.Stop(t.Context()))
				next.placeOrders(t, "5", "6")
				mustDo(t, next.Publish(t.Context(), cap.NoTx, "order.paid", "paid", cap.WithKey("k")))
				elapse(2 * time.Minute)
				paid.want(t, "paid")
				for range 15 {
					elapse(time.Minute)
					if h := next.Health(t.Context()); !h.OK {
						t.Fatalf("Health reports %q", h.Reasons)
					}
				}
				if got := next.inboxStates("ship", "order.placed"); !maps.Equal(got, map[string]int{"succeeded": 4}) {
					t.Errorf("the rows of the old topic are %v", got)
				}
				if got := next.inboxStates("gocap-removed-topic:ship", "order.placed"); !maps.Equal(got, map[string]int{skippedState: 2}) {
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
			audited := newJournal()
			shipped := newJournal()
			audit := subscribe.To("#", audited.handler)
			ship := func(topic string) subscribe.Subscription {
				return subscribe.To(topic, shipped.handler, subscribe.Name("ship"), option)
			}
			old := running(t, cap.Options{}, audit, ship("order.paid"))
			next := old.again(t, cap.Options{Transport: old.Options().Transport}, audit, ship("order.*")).start(t)
			elapse(7 * time.Second)
			mustDo(t, next.Stop(t.Context()))
			old.placeOrders(t, "1", "2", "3")
			elapse(10 * time.Minute)
			mustDo(t, next.Start(t.Context()))
			elapse(2 * time.Minute)
			if got := shipped.sorted(); !slices.Equal(got, []string{"1", "2", "3"}) {
				t.Errorf("the release that returned got %q", got)
			}
			audited.want(t, "1", "2", "3")
		})
	}
}

func TestMessagesAfterTheRemovalOfASubscriptionRaiseNoAlert(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		shipped, alerts, audit := newJournal(), newJournal(), subscribe.To("order.#", discard[string])
		next := running(t, cap.Options{
			UnhandledAfter:          2 * time.Minute,
			FailedThresholdCallback: func(_ context.Context, f cap.FailedInfo) { alerts.add(string(f.Message.Body)) },
		}, audit)
		old := next.again(t, cap.Options{Transport: next.Options().Transport}, audit, subscribe.To("order.placed", shipped.handler)).start(t)
		elapse(7 * time.Second)
		mustDo(t, old.Pause("test"))
		next.placeOrders(t, "before", "before")
		mustDo(t, old.Stop(t.Context()))
		next.placeOrders(t, "after")
		elapse(5 * time.Minute)
		alerts.want(t, `"before"`, `"before"`)
		if got := next.inboxStates("order.placed", "order.placed"); got[skippedState] != 1 {
			t.Fatalf("the rows are %v", got)
		}

		mustDo(t, old.Start(t.Context()))
		op, err := old.Operator()
		mustDo(t, err)
		_, err = op.RequeueMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Succeeded}, ErrorText: "skipped"}, operator.Bulk{})
		mustDo(t, err)
		elapse(5 * time.Second)
		shipped.want(t, "after")
	})
}
