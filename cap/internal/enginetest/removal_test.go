package enginetest

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

const givenUpRow = "failed " + storage.GivenUpError

func publishKeyed(t *testing.T, r *testrig.Rig, topic, body string) {
	t.Helper()
	testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, topic, body, cap.WithKey("k")))
	testrig.Elapse(2 * time.Second)
}

// wantRowsOf compares the inbox rows of a topic, counted by their state and error text.
func wantRowsOf(t *testing.T, r *testrig.Rig, topic string, want map[string]int) {
	t.Helper()
	got := map[string]int{}
	for _, rec := range r.Store.Records(storage.Inbox) {
		if rec.Topic == topic {
			got[strings.TrimSpace(rec.State().String()+" "+rec.LastError)]++
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("the rows of %s are %v, want %v", topic, got, want)
	}
}

func mustRemove(t *testing.T, r *testrig.Rig, name string) operator.Removal {
	t.Helper()
	removal, err := remove(t, r, name, operator.RemoveOptions{})
	testrig.MustDo(t, err)
	return removal
}

// haveRun starts and stops a release.
func haveRun(t *testing.T, r *testrig.Rig, subs ...subscribe.Subscription) {
	t.Helper()
	testrig.MustDo(t, beside(t, r, subs...).Started(t).Stop(t.Context()))
}

func TestRemovedTopicIsDroppedUntilItReturns(t *testing.T) {
	t.Parallel()
	for _, removed := range []string{"order.paid", "order.*", "#"} {
		synctest.Test(t, func(t *testing.T) {
			r, calls := withUnbinding(t, 0)
			placed, paid := testrig.NewJournal(), testrig.NewJournal()
			kept := subscribe.To("order.placed", placed.Handler)
			haveRun(t, r, kept, on(removed))
			bus := beside(t, r, kept).Started(t)
			if got := mustRemove(t, r, removed); len(got.Unbound)+len(got.Queues) > 0 {
				t.Errorf("the removal of %s is %+v", removed, got)
			}
			publishKeyed(t, bus, "order.paid", "dropped")
			publishKeyed(t, bus, "order.placed", "1")
			placed.Want(t, "1")
			wantRowsOf(t, r, "order.paid", nil)

			haveRun(t, r, kept, subscribe.To("order.paid", paid.Handler, subscribe.Name("new")))
			publishKeyed(t, bus, "order.paid", "2") // the instance that has dropped the topic receives it
			beside(t, r, subscribe.To("order.paid", paid.Handler, subscribe.Name("new"))).Started(t)
			testrig.Elapse(time.Minute)
			paid.Want(t, "2")
			calls.Want(t)
		})
	}
}

func TestTopicThatIsLostAfterItsReturnWaitsAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, j := onBroker(t, cap.Options{}), testrig.NewJournal()
		with, without := subscribe.To("a", j.Handler, subscribe.Name("ship")), on("b", subscribe.Name("ship"))
		haveRun(t, r, with)
		bus := beside(t, r, without).Started(t)
		testrig.Elapse(time.Minute)
		mustRemove(t, r, "a")

		haveRun(t, r, with)
		testrig.Elapse(time.Minute)
		publishKeyed(t, bus, "a", "1")
		testrig.MustDo(t, bus.Stop(t.Context()))
		beside(t, r, with).Started(t)
		testrig.Elapse(time.Minute)
		j.Want(t, "1")
	})
}

// The process has no queue for the removed topic, so its own transport calls the message unroutable.
func TestRemovedTopicBlocksNoKeyOnAnInProcessQueue(t *testing.T) {
	t.Parallel()
	for _, ownProcess := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r, j := testrig.New(t, cap.Options{}), testrig.NewJournal()
			process := func(subs ...subscribe.Subscription) *testrig.Rig {
				return r.Again(t, cap.Options{Transport: testrig.NewQueue()}, subs...).Started(t)
			}
			kept := subscribe.To("order.placed", j.Handler)
			testrig.MustDo(t, process(kept, on("order.paid")).Stop(t.Context()))
			publisher := process(kept)
			if ownProcess {
				publisher = process()
			}
			mustRemove(t, r, "order.paid")
			publishKeyed(t, publisher, "order.paid", "dropped")
			publishKeyed(t, publisher, "order.placed", "1")
			testrig.Elapse(10 * time.Second)
			j.Want(t, "1")
			wantRowsOf(t, r, "order.paid", nil)
		})
	}
}

func TestRemovalHoldsInAVersionThatInheritsIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, j := testrig.New(t, cap.Options{}), testrig.NewJournal()
		kept := subscribe.To("order.placed", j.Handler)
		haveRun(t, r, kept, on("order.paid"))
		mustRemove(t, r, "order.paid")
		next := r.Again(t, cap.Options{Transport: testrig.NewQueue(), Version: "v2", AlsoVersions: []string{"v1"}}, kept).Started(t)
		publishKeyed(t, next, "order.paid", "dropped")
		publishKeyed(t, next, "order.placed", "1")
		j.Want(t, "1")
	})
}

func TestUnneededTopicsOfALivingGroupAreDropped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, calls := withUnbinding(t, 0)
		haveRun(t, r, on("a"), on("b"))
		bus := beside(t, r, on("a")).Started(t)
		_, err := groupdef.Update(t.Context(), r.Store, "v1", "test", func(g *groupdef.Group) error { // as 0.13.0 does it
			g.Remove("b")
			g.Unneeded = []string{"b"}
			return nil
		})
		testrig.MustDo(t, err)
		testrig.Elapse(groupdef.MaxAge)
		publishKeyed(t, bus, "b", "before")
		testrig.Elapse(time.Minute)
		publishKeyed(t, bus, "b", "after")
		wantRowsOf(t, r, "b", nil)
		calls.Want(t)
		if groups, err := groupdef.All(t.Context(), r.Store); err != nil || len(groups[0].Unneeded) > 0 {
			t.Errorf("the definition is %+v, %v", groups[0], err)
		}
	})
}

func TestLostTopicCanBeRemoved(t *testing.T) {
	t.Parallel()
	ship, inOrder := subscribe.Name("ship"), subscribe.OrderedWith("orders")
	for title, c := range map[string]struct {
		old, next release
		name      string
		wait      time.Duration // before the removal
	}{
		"topic":                      {release{on("order.paid", ship)}, release{on("order.placed", ship)}, "order.paid", time.Minute},
		"topic that is the name":     {release{on("order.paid")}, release{on("order.placed", subscribe.Name("order.paid"))}, "order.paid", time.Minute},
		"pattern":                    {release{on("order.*", ship)}, release{on("order.placed", ship)}, "order.*", time.Minute},
		"handler":                    {release{on("order.placed", inOrder), on("order.paid", inOrder, ship)}, release{on("order.placed", inOrder)}, "ship", 3 * time.Minute},
		"handler that is waited for": {release{on("order.placed", inOrder), on("order.paid", inOrder, ship)}, release{on("order.placed", inOrder)}, "ship", 0},
	} {
		t.Run(title, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := onBroker(t, cap.Options{})
				haveRun(t, r, c.old...)
				bus := beside(t, r, c.next...).Started(t)
				testrig.Elapse(c.wait)
				publishKeyed(t, bus, "order.paid", "waits")
				publishKeyed(t, bus, "order.placed", "1")
				for _, opts := range []operator.RemoveOptions{{DryRun: true}, {}} {
					if got, err := remove(t, r, c.name, opts); err != nil || got.Done != 1 || !got.OnlyTopics {
						t.Fatalf("with %+v: %+v, %v", opts, got, err)
					}
				}
				publishKeyed(t, bus, "order.paid", "dropped")
				publishKeyed(t, bus, "order.placed", "2")
				testrig.Elapse(time.Minute)
				wantRowsOf(t, r, "order.paid", map[string]int{givenUpRow: 1})
				wantRowsOf(t, r, "order.placed", map[string]int{"succeeded": 2})
				retried, err := r.MustOperator(t).RetryMatching(t.Context(), operator.Filter{Box: operator.Received, Topic: "order.paid"}, operator.Bulk{})
				if err != nil || !errors.Is(retried.Err(), operator.ErrSubscriptionGone) {
					t.Errorf("the retry is %+v, %v", retried, err)
				}
			})
		})
	}
}

func TestRemovalOfALostTopicGivesUpWhatWasSetAside(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, ship := onBroker(t, cap.Options{}), subscribe.Name("ship")
		haveRun(t, r, on("web"), on("a", ship))
		publishKeyed(t, beside(t, r, on("web")).Started(t), "a", "1")
		if _, err := remove(t, r, "a", operator.RemoveOptions{}); !errors.Is(err, operator.ErrNoSuchSubscription) {
			t.Errorf("while the subscription has the topic: %v", err)
		}
		beside(t, r, on("web"), on("b", ship)).Started(t)
		testrig.Elapse(2 * time.Minute)
		if _, err := remove(t, r, "ship", operator.RemoveOptions{}); !errors.Is(err, operator.ErrSubscriptionRuns) || !strings.Contains(err.Error(), `["a"]`) {
			t.Errorf("by the name of the running subscription: %v", err)
		}
		mustRemove(t, r, "a")
		if got := inboxStates(r, groupdef.SetAsideName("ship"), "a"); !maps.Equal(got, map[string]int{givenUpRow: 1}) {
			t.Errorf("the rows are %v", got)
		}
	})
}

// An instance ends old rows without a subscription, and may reach them before the operator does.
func TestRowThatARemovalHasMissedIsGivenUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := onBroker(t, cap.Options{UnhandledAfter: time.Minute})
		haveRun(t, r, on("a"), on("b"))
		publishKeyed(t, beside(t, r, on("a")).Started(t), "b", "1")
		ctx, cancel := context.WithTimeout(t.Context(), groupdef.MaxAge/2)
		defer cancel()
		if _, err := r.MustOperator(t).RemoveSubscription(ctx, operator.SubscriptionID{Group: "test", Subscriber: "b"}, operator.RemoveOptions{}); err == nil {
			t.Fatal("the removal was not interrupted")
		}
		testrig.Elapse(time.Hour)
		wantRowsOf(t, r, "b", map[string]int{givenUpRow: 1})
		l, err := r.Store.List(t.Context(), storage.Filter{Box: storage.Inbox}, storage.Page{Limit: 1})
		testrig.MustDo(t, err)
		if l.Rows[0].KeptForever() {
			t.Error("the row is kept forever, so many such rows would hide a real failure from the counts")
		}
	})
}

func TestTopicThatIsLostAfterTheRemovalOfItsPatternFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, ship := onBroker(t, cap.Options{}), subscribe.Name("ship")
		haveRun(t, r, on("order.*", ship))
		narrowed := beside(t, r, on("order.placed", ship)).Started(t)
		testrig.Elapse(2 * time.Minute)
		mustRemove(t, r, "order.*")
		testrig.MustDo(t, narrowed.Stop(t.Context()))

		mistaken := beside(t, r, on("order.other", ship)).Started(t)
		testrig.Elapse(2 * time.Minute)
		publishKeyed(t, mistaken, "order.placed", "1")
		testrig.Elapse(3 * time.Hour)
		wantRowsOf(t, r, "order.placed", map[string]int{"failed no subscription takes it": 1})
	})
}

func TestWidenedTopicIsNotLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := onBroker(t, cap.Options{})
		haveRun(t, r, on("order.placed"))
		beside(t, r, on("order.*", subscribe.Name("order.placed"))).Started(t)
		testrig.Elapse(time.Minute)
		if _, err := remove(t, r, "order.placed", operator.RemoveOptions{}); !errors.Is(err, operator.ErrSubscriptionRuns) {
			t.Errorf("got %v", err)
		}
	})
}

func TestRetryIsRefusedWhileTheSubscriptionIsGone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, j := onBroker(t, cap.Options{}), testrig.NewJournal()
		dropped := subscribe.To("order.placed", j.Handler)
		haveRun(t, r, on("a"), dropped)
		placeOrders(t, beside(t, r, on("a")).Started(t), "1")
		mustRemove(t, r, "order.placed")
		op, ctx := r.MustOperator(t), t.Context()
		row := r.Store.Records(storage.Inbox)[0]
		id := row.ID.String()
		byCause := operator.Filter{Box: operator.Received, Cause: storage.GivenUpError}
		for name, retry := range map[string]func() (operator.Result, error){
			"Retry":         func() (operator.Result, error) { return op.Retry(ctx, operator.Received, id) },
			"Requeue":       func() (operator.Result, error) { return op.Requeue(ctx, operator.Received, id) },
			"RetryMatching": func() (operator.Result, error) { return op.RetryMatching(ctx, byCause, operator.Bulk{}) },
			"its dry run":   func() (operator.Result, error) { return op.RetryMatching(ctx, byCause, operator.Bulk{DryRun: true}) },
			"EditAndRetry":  func() (operator.Result, error) { return op.EditAndRetry(ctx, id, operator.Edit{Body: []byte(`"2"`)}) },
		} {
			if got, err := retry(); err != nil || got.Done != 0 || !errors.Is(got.Err(), operator.ErrSubscriptionGone) {
				t.Errorf("%s: %+v, %v", name, got, err)
			}
		}

		beside(t, r, on("a"), dropped).Started(t)
		if got, err := op.Retry(ctx, operator.Received, id); err != nil || got.Done != 1 {
			t.Errorf("after its return: %+v, %v", got, err)
		}
		testrig.Elapse(time.Minute)
		j.Want(t, "1")
	})
}

// describedQueue is a broker whose queues have other names than their groups.
type describedQueue struct {
	unbindingQueue

	adopted bool
}

func (q describedQueue) DescribeQueue(src transport.Source) transport.QueueDescription {
	return transport.QueueDescription{Name: "real-" + src.Group, Delete: []string{"delete it"}, Unbinds: !q.adopted}
}

func TestLastRemovalDescribesTheQueue(t *testing.T) {
	t.Parallel()
	for title, c := range map[string]struct {
		adopted, noInstance, keepsFilling bool
	}{
		"unbound":     {},
		"adopted":     {adopted: true, keepsFilling: true},
		"no instance": {noInstance: true, keepsFilling: true},
	} {
		t.Run(title, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				calls := testrig.NewJournal()
				r := testrig.New(t, cap.Options{Transport: describedQueue{unbindingQueue{remoteQueue{testrig.NewQueue()}, calls, 0}, c.adopted}})
				other := on("shared.*", subscribe.Group("other"))
				haveRun(t, r, on("early"), on("shared.topic"), other)
				mustRemove(t, r, "early")
				if !c.noInstance {
					beside(t, r, other).Started(t)
				}
				for _, opts := range []operator.RemoveOptions{{DryRun: true}, {}} {
					got, err := remove(t, r, "shared.topic", opts)
					testrig.MustDo(t, err)
					if len(got.Queues) != 1 || !slices.Equal(got.Unbound, []string{"early"}) {
						t.Fatalf("with %+v: %+v", opts, got)
					}
					if q := got.Queues[0]; q.Name != "real-test.v1" || q.Assumed || q.KeepsFilling != c.keepsFilling || !slices.Equal(q.Delete, []string{"delete it"}) {
						t.Errorf("with %+v, the queue is %+v", opts, q)
					}
				}
				testrig.Elapse(time.Minute)
				if c.keepsFilling {
					calls.Want(t)
				} else {
					calls.Want(t, "unbind test.v1[early shared.topic]")
				}
			})
		})
	}
}

func TestNothingOfARemovedGroupStays(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := onBroker(t, cap.Options{})
		old := beside(t, r, on("order.placed")).Started(t)
		op, ctx := r.MustOperator(t), t.Context()
		id := operator.SubscriptionID{Group: "test", Subscriber: "order.placed"}
		_, workersErr := op.SetWorkers(ctx, id, 3, operator.WorkersOptions{Force: true})
		_, pauseErr := op.PauseSubscription(ctx, id, operator.PauseOptions{})
		testrig.MustDo(t, errors.Join(workersErr, pauseErr))
		testrig.Elapse(10 * time.Second)
		placeOrders(t, old, "1")
		_, err := op.Pause(ctx, "test", operator.PauseOptions{})
		testrig.MustDo(t, errors.Join(err, old.Stop(ctx)))

		removal := mustRemove(t, r, "order.placed")
		entry, _, err := op.AuditEntry(ctx, removal.AuditID)
		if err != nil || entry.Action != operator.ActionRemoveSubscription || entry.Result.Done != 1 || entry.Removed.SubscriptionID != id {
			t.Errorf("the audit log has %+v, %v", entry, err)
		}
		stats, err := op.Stats(ctx)
		testrig.MustDo(t, err)
		pauses, err := op.Pauses(ctx)
		if err != nil || len(pauses)+len(stats.WorkersChanges)+len(stats.SubscriptionPauses)+len(stats.Absent) > 0 {
			t.Errorf("the pauses are %+v, %v, and the statistics %+v", pauses, err, stats)
		}
		if names, err := op.KnownNames(ctx); err != nil || len(names.Groups) > 0 {
			t.Errorf("the known names are %+v, %v", names, err)
		}
	})
}
