package enginetest

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestBacklogWithoutAnInstanceIsLateWhileOtherRolesStayHealthy(t *testing.T) {
	t.Parallel()
	for _, killed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			audit := subscribe.To("other", testrig.Discard[string])
			r := onBroker(t, cap.Options{})
			web := r.Again(t, cap.Options{Transport: r.Options().Transport, StallTimeout: 10 * time.Second}, audit).Started(t)
			opts, down := interruptible(r, cap.Options{Transport: r.Options().Transport})
			worker := r.Again(t, opts, subscribe.To("order.placed", testrig.Discard[string])).Started(t)
			down.Store(killed)
			_ = worker.Stop(t.Context()) // it fails without the database

			placeOrders(t, web, "1", "2")
			for range 40 {
				testrig.Elapse(10 * time.Second)
				testrig.WantHealth(t, "without the worker", web.Health(t.Context()), true, true, true)
			}
			if late := web.Health(t.Context()).Groups[0].Unhandled.Overdue; late < 5*time.Minute {
				t.Errorf("the group is %s late", late)
			}
			stats, err := web.MustOperator(t).Stats(t.Context())
			testrig.MustDo(t, err)
			if g := stats.Groups[0]; g.Overdue < 5*time.Minute || g.ServedOverdue != 0 {
				t.Errorf("the group has %+v", g)
			}
			want := operator.AbsentBacklog{Group: "test", Subscriber: "order.placed", Messages: operator.Amount{Count: 2}, Overdue: stats.Groups[0].Overdue}
			if !slices.Equal(stats.AbsentBacklogs, []operator.AbsentBacklog{want}) {
				t.Errorf("the backlogs without an instance are %+v", stats.AbsentBacklogs)
			}
		})
	}
}

func TestGroupContinuesBesideABacklogAboveMaxOrderedBacklog(t *testing.T) {
	t.Parallel()
	const limit, backlog, later = 100, 600, 20
	id := operator.SubscriptionID{Group: "test", Subscriber: "mail"}
	for name, options := range map[string][]subscribe.Option{"shared workers": nil, "own workers": {subscribe.OwnWorkers()}} {
		for _, cause := range []string{"no instance", "pause"} {
			t.Run(name+", "+cause, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					mailed, charged := testrig.NewJournal(), testrig.NewJournal()
					charge := subscribe.To("t", charged.Handler, subscribe.Name("charge"))
					mail := subscribe.To("t", mailed.Taking(time.Second), append(slices.Clip(options), subscribe.Name(id.Subscriber), subscribe.Concurrency(2))...)
					r := onBroker(t, cap.Options{MaxInboxBacklog: limit * 4 / 5, MaxOrderedBacklog: limit})
					bus, op := beside(t, r, charge, mail).Started(t), r.MustOperator(t)
					published := 0
					publish := func(n int) {
						for range n {
							testrig.MustDo(t, bus.Publish(t.Context(), cap.NoTx, "t", strconv.Itoa(published), cap.WithKey(strconv.Itoa(published%10))))
							published++
						}
					}
					for round := 1; round <= 2; round++ { // the second begins above the limit
						if cause == "pause" {
							_, err := op.PauseSubscription(t.Context(), id, operator.PauseOptions{})
							testrig.MustDo(t, err)
						} else {
							testrig.MustDo(t, bus.Stop(t.Context()))
							bus = beside(t, r, charge).Started(t)
						}
						testrig.Elapse(10 * time.Second)
						publish(backlog)
						testrig.Elapse(10 * time.Second)
						if cause == "pause" {
							_, err := op.ResumeSubscription(t.Context(), id)
							testrig.MustDo(t, err)
						} else {
							testrig.MustDo(t, bus.Stop(t.Context()))
							bus = beside(t, r, charge, mail).Started(t)
						}
						testrig.Elapse(5 * time.Second)
						for range later {
							publish(1)
							testrig.Elapse(time.Second)
						}
						testrig.Elapse(5 * time.Second)
						if got := len(charged.All()); got != published || published-len(mailed.All()) < 2*limit {
							t.Fatalf("round %d: of %d messages, %d are charged and %d mailed", round, published, got, len(mailed.All()))
						}
						testrig.WantHealth(t, "beside the backlog", bus.Health(t.Context()), true, true, true)
					}
					testrig.Elapse(15 * time.Minute)
					testrig.WantNumbers(t, mailed, published, 10)
				})
			})
		}
	}
}

func TestBacklogAboveMaxOrderedBacklogGrowsByAtMostThatLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const backlog, limit, batch = 300, 50, 10
		r := onBroker(t, cap.Options{})
		opts := cap.Options{Transport: r.Options().Transport, MaxOrderedBacklog: limit, BatchSize: batch}
		j := testrig.NewJournal()
		slow := subscribe.To("t", j.Taking(time.Second), subscribe.OwnWorkers())
		testrig.MustDo(t, r.Again(t, opts, slow).Started(t).Stop(t.Context()))
		web := r.Again(t, opts, subscribe.To("other", testrig.Discard[string])).Started(t)
		testrig.PublishNumbers(t, web, "t", backlog, 1)
		testrig.Elapse(10 * time.Second)
		testrig.MustDo(t, web.Stop(t.Context()))

		testrig.PublishNumbers(t, r.Again(t, opts, slow).Started(t), "t", 1000, 1)
		testrig.Elapse(2 * time.Minute)
		if stored := len(r.Store.Records(storage.Inbox)); stored <= backlog || stored-len(j.All()) > backlog+limit+batch {
			t.Errorf("%d messages are stored, and %d handled", stored, len(j.All()))
		}
		testrig.Elapse(25 * time.Minute)
		if handled := len(j.All()); handled != backlog+1000 {
			t.Errorf("%d messages are handled in the end", handled)
		}
	})
}

func TestGivenUpMessagesAreNoFailures(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := onBroker(t, cap.Options{})
		reject := subscribe.To("bad", func(context.Context, string) error { return subscribe.Reject(testrig.ErrInjected) })
		testrig.MustDo(t, beside(t, r, reject, subscribe.To("t", testrig.Discard[string])).Started(t).Stop(t.Context()))
		bus, op := beside(t, r, reject).Started(t), r.MustOperator(t)
		publishAll(t, bus, "bad", "before the others")
		testrig.Elapse(time.Second)
		testrig.PublishNumbers(t, bus, "t", 150, 1)
		testrig.Elapse(10 * time.Second)
		_, err := op.RemoveSubscription(t.Context(), operator.SubscriptionID{Group: "test", Subscriber: "t"}, operator.RemoveOptions{})
		testrig.MustDo(t, err)
		testrig.Elapse(10 * time.Second)
		testrig.WantOneWith(t, bus.Health(t.Context()).Notes, "1 received messages have failed permanently;")

		_, err = op.EraseMatching(t.Context(), operator.Filter{Box: operator.Received, Topic: "bad"}, operator.Bulk{})
		testrig.MustDo(t, err)
		if notes := bus.Health(t.Context()).Notes; len(notes) > 0 {
			t.Errorf("the notes are %q", notes)
		}
		stats, err := op.Stats(t.Context())
		testrig.MustDo(t, err)
		if failed := stats.Groups[0].Failed; failed != (operator.Amount{}) {
			t.Errorf("%s messages count as failed", failed)
		}
	})
}
