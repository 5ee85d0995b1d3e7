package enginetest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func placeOrders(t *testing.T, r *testrig.Rig, bodies ...string) {
	t.Helper()
	for _, body := range bodies {
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "order.placed", body, cap.WithKey("k")))
		testrig.Elapse(2 * time.Second)
	}
}

// onBroker returns a bus that is not started. Those that are made with beside share its tables and its broker.
func onBroker(t *testing.T, opts cap.Options) *testrig.Rig {
	t.Helper()
	opts.Transport = remoteQueue{memqueue.New(memqueue.Config{Linger: 1000 * time.Hour})}
	return testrig.New(t, opts)
}

// beside returns another instance with the options of r.
func beside(t *testing.T, r *testrig.Rig, subs ...subscribe.Subscription) *testrig.Rig {
	t.Helper()
	o := r.Options()
	return r.Again(t, cap.Options{Transport: o.Transport, UnhandledAfter: o.UnhandledAfter, MaxInboxBacklog: o.MaxInboxBacklog, MaxOrderedBacklog: o.MaxOrderedBacklog}, subs...)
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

func TestSubscriptionWithoutAnInstanceKeepsCollecting(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		web, worker []subscribe.Option
		killed      bool
	}{
		"default order":           {},
		"the worker is killed":    {killed: true},
		"only the worker orders":  {web: []subscribe.Option{subscribe.Unordered()}},
		"only the worker Ordered": {web: []subscribe.Option{subscribe.Unordered()}, worker: []subscribe.Option{subscribe.Ordered(), subscribe.HoldOnFailure()}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				audited, charged := testrig.NewJournal(), testrig.NewJournal()
				audit, charge := subscribe.To("order.*", audited.Handler, c.web...), subscribe.To("order.placed", charged.Handler, c.worker...)
				r := onBroker(t, cap.Options{UnhandledAfter: time.Minute, MaxInboxBacklog: 4, MaxOrderedBacklog: 4})
				webs := []*testrig.Rig{beside(t, r, audit).Started(t), beside(t, r, audit).Started(t)}
				opts, down := interruptible(r, cap.Options{Transport: r.Options().Transport})
				worker := r.Again(t, opts, audit, charge).Started(t)
				down.Store(c.killed)
				_ = worker.Stop(t.Context()) // it fails without the database

				bodies := testrig.Names("m", 10)
				placeOrders(t, webs[0], bodies[:5]...)
				testrig.Elapse(10 * time.Minute)
				placeOrders(t, webs[1], bodies[5:]...)
				testrig.Elapse(10 * time.Minute)
				h := webs[0].Health(t.Context())
				testrig.WantHealth(t, "without the worker", h, true, true, true)
				testrig.WantOneWith(t, h.Notes, "subscription order.placed of group test has no instance, and 10 of its messages wait")
				audited.Want(t, bodies...)

				beside(t, r, audit, charge).Started(t)
				testrig.Elapse(10 * time.Second)
				charged.Want(t, bodies...)
				if notes := webs[0].Health(t.Context()).Notes; len(notes) > 0 {
					t.Errorf("after the worker's return, the notes are %q", notes)
				}
			})
		})
	}
}

func TestUnrelatedRolesOfAGroupBothGetEveryMessage(t *testing.T) {
	t.Parallel()
	for _, first := range []int{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			audited, charged := testrig.NewJournal(), testrig.NewJournal()
			roles := []subscribe.Subscription{
				subscribe.To("order.*", audited.Handler), subscribe.To("order.placed", charged.Handler, subscribe.Unrelated("order.*")),
			}
			r := onBroker(t, cap.Options{})
			one := beside(t, r, roles[first]).Started(t)
			beside(t, r, roles[1-first]).Started(t)
			placeOrders(t, one, "1", "2", "3")
			audited.Want(t, "1", "2", "3")
			charged.Want(t, "1", "2", "3")
		})
	}
}

func TestSubscriptionCountsFromEachStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		added, audit := testrig.NewJournal(), subscribe.To("#", testrig.Discard[string])
		r := onBroker(t, cap.Options{})
		old := beside(t, r, audit).Started(t)
		placeOrders(t, old, "before") // the old instance becomes the only receiver
		testrig.MustDo(t, old.Publish(t.Context(), cap.NoTx, "other", "makes it read the definition"))
		synctest.Wait()
		var starting sync.WaitGroup
		for i := range 2 {
			next := beside(t, r, audit, subscribe.To("order.placed", added.Handler))
			t.Cleanup(func() { testrig.MustDo(t, next.Stop(context.WithoutCancel(t.Context()))) })
			starting.Go(func() {
				time.Sleep(time.Duration(i) * time.Millisecond) // the second finds the subscription stored
				if err := errors.Join(next.Start(t.Context()), next.Publish(t.Context(), cap.NoTx, "order.placed", strconv.Itoa(i))); err != nil {
					t.Error(err)
				}
			})
		}
		starting.Wait()
		testrig.Elapse(3 * time.Second)
		if got := added.Sorted(); !slices.Equal(got, []string{"0", "1"}) {
			t.Errorf("the new subscription got %q", got)
		}
	})
}

func TestDefinitionIsNotReadForEachMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Int64
		j, r := testrig.NewJournal(), onBroker(t, cap.Options{})
		counted := definitionReads{r.Store, &reads}
		bus := r.Again(t, cap.Options{Storage: counted, Transport: r.Options().Transport}, subscribe.To("t", j.Handler)).Started(t)
		reads.Store(0)
		for range 1000 {
			publishAll(t, bus, "t", "m")
			testrig.Elapse(10 * time.Millisecond)
		}
		if n := reads.Load(); len(j.All()) != 1000 || n > 12 {
			t.Errorf("%d messages in 10 s have caused %d reads", len(j.All()), n)
		}
	})
}

type definitionReads struct {
	*memstore.Store

	reads *atomic.Int64
}

func (s definitionReads) Entries(ctx context.Context, q storage.EntryQuery) ([]storage.Entry, error) {
	if q.Kind == groupdef.Kind {
		s.reads.Add(1)
	}
	return s.Store.Entries(ctx, q)
}

func TestRolledBackSubscriptionGetsItsMessagesTheNextDay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		kept, added := subscribe.To("other", testrig.Discard[string]), subscribe.To("order.placed", j.Handler)
		r := onBroker(t, cap.Options{})
		testrig.MustDo(t, beside(t, r, kept, added).Started(t).Stop(t.Context()))
		old := r.Again(t, cap.Options{Transport: r.Options().Transport, PollInterval: time.Minute, FallbackWindow: 5 * time.Minute}, kept).Started(t)
		placeOrders(t, old, "1", "2")
		testrig.Elapse(25 * time.Hour)
		placeOrders(t, old, "3")
		beside(t, r, kept, added).Started(t)
		testrig.Elapse(5 * time.Second)
		j.Want(t, "1", "2", "3")
	})
}

func TestWidenedPatternIsRolledBack(t *testing.T) {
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
				narrow, wide := testrig.NewJournal(), testrig.NewJournal()
				named := slices.Concat(options, []subscribe.Option{subscribe.Name("ship")})
				audit, widened := subscribe.To("#", testrig.Discard[string]), subscribe.To("order.*", wide.Handler, named...)
				r := onBroker(t, cap.Options{})
				old := beside(t, r, audit, subscribe.To("order.paid", narrow.Handler, named...)).Started(t)
				next := beside(t, r, audit, widened).Started(t)
				placeOrders(t, old, "1", "2")
				testrig.Elapse(time.Minute)
				wide.Want(t, "1", "2")

				testrig.MustDo(t, next.Pause("test"))
				placeOrders(t, old, "3", "4")
				testrig.MustDo(t, next.Stop(t.Context()))
				testrig.MustDo(t, old.Publish(t.Context(), cap.NoTx, "order.paid", "paid", cap.WithKey("k")))
				testrig.Elapse(10 * time.Second)
				narrow.Want(t, "paid")
				testrig.Elapse(10 * time.Minute)
				testrig.WantHealth(t, "after the rollback", old.Health(t.Context()), true, true, true)

				beside(t, r, audit, widened).Started(t)
				testrig.Elapse(time.Minute)
				wide.Want(t, "1", "2", "3", "4")
				narrow.Want(t, "paid")
			})
		})
	}
}

func TestMessageOfATopicThatDoesNotReturnFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := onBroker(t, cap.Options{UnhandledAfter: 3 * time.Minute})
		old := beside(t, r, subscribe.To("order.placed", alwaysFails, subscribe.Name("ship"))).Started(t)
		placeOrders(t, old, "1", "2")
		testrig.MustDo(t, old.Stop(t.Context()))
		j := testrig.NewJournal()
		beside(t, r, subscribe.To("order.paid", j.Handler, subscribe.Name("ship"))).Started(t)
		testrig.Elapse(6 * time.Minute)
		j.Want(t)
		if got := inboxStates(r, "gocap-removed-topic:ship", "order.placed"); !maps.Equal(got, map[string]int{"failed no subscription takes it": 2}) {
			t.Errorf("the rows are %v", got)
		}
	})
}

func TestOutageTakesNoTopicAway(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r := testrig.NewJournal(), onBroker(t, cap.Options{})
		audit, ship := subscribe.To("#", testrig.Discard[string]), subscribe.Name("ship")
		opts, oldIsDown := interruptible(r, cap.Options{Transport: r.Options().Transport})
		old := r.Again(t, opts, audit, subscribe.To("order.paid", j.Handler, ship)).Started(t)
		opts, nextIsDown := interruptible(r, cap.Options{Transport: r.Options().Transport})
		r.Again(t, opts, audit, subscribe.To("order.*", j.Handler, ship)).Started(t)
		oldIsDown.Store(true)
		nextIsDown.Store(true)
		testrig.Elapse(5 * time.Minute)
		oldIsDown.Store(false)
		testrig.Elapse(30 * time.Second)
		placeOrders(t, old, "1")
		nextIsDown.Store(false)
		testrig.Elapse(time.Minute)
		j.Want(t, "1")
	})
}

func TestKeyKeepsItsOrderWhenOrderedIsAddedOrRemoved(t *testing.T) {
	t.Parallel()
	ordered := []subscribe.Option{subscribe.Ordered()}
	for name, c := range map[string]struct{ before, after []subscribe.Option }{"added": {after: ordered}, "removed": {before: ordered}} {
		for _, rolling := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, rolling %t", name, rolling), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					var repaired atomic.Bool
					j, r := testrig.NewJournal(), onBroker(t, cap.Options{})
					handle := func(ctx context.Context, body string) error {
						if body == "1" && !repaired.Load() {
							return testrig.ErrInjected
						}
						return j.Handler(ctx, body)
					}
					old := beside(t, r, subscribe.To("order.placed", handle, c.before...)).Started(t)
					placeOrders(t, old, "1")
					if !rolling {
						testrig.MustDo(t, old.Stop(t.Context()))
					}
					next := beside(t, r, subscribe.To("order.placed", handle, c.after...)).Started(t)
					placeOrders(t, next, "2")
					testrig.MustDo(t, old.Stop(t.Context()))
					testrig.Elapse(5 * time.Minute)
					placeOrders(t, next, "3")
					testrig.MustDo(t, next.Publish(t.Context(), cap.NoTx, "order.placed", "other key", cap.WithKey("other")))
					testrig.Elapse(5 * time.Second)
					j.Want(t, "other key")
					repaired.Store(true)
					testrig.Elapse(5 * time.Minute)
					j.Want(t, "other key", "1", "2", "3")

					groups, err := groupdef.All(t.Context(), r.Store)
					testrig.MustDo(t, err)
					if groups[0].Subscriptions[0].MixedKeys {
						t.Error("receivers still look for old keys")
					}
				})
			})
		}
	}
}

func TestKeyKeepsItsOrderWhenItsPublisherMovesToNewTables(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r := testrig.NewJournal(), onBroker(t, cap.Options{})
		beside(t, r, subscribe.To("order.placed", j.Taking(time.Minute))).Started(t)
		for _, bodies := range [][]string{{"1", "2"}, {"3"}} {
			publisher := r.Again(t, cap.Options{Storage: testrig.NewStore(), Transport: r.Options().Transport, DefaultGroupName: "shop"}).Started(t)
			placeOrders(t, publisher, bodies...)
			testrig.MustDo(t, publisher.Stop(t.Context()))
		}
		testrig.Elapse(5 * time.Minute)
		j.Want(t, "1", "2", "3")
	})
}

func TestBroadcastWithoutAnInstanceFailsNoMessage(t *testing.T) {
	t.Parallel()
	for _, returnsAs := range []string{"worker", "another role"} {
		synctest.Test(t, func(t *testing.T) {
			j, r := testrig.NewJournal(), onBroker(t, cap.Options{UnhandledAfter: time.Minute})
			cache := subscribe.Broadcast(func(context.Context) {})
			web := beside(t, r, on("price.changed", cache)).Started(t)
			testrig.MustDo(t, beside(t, r, on("order.placed", cache, subscribe.Name("worker"))).Started(t).Stop(t.Context()))
			testrig.Elapse(time.Minute)
			placeOrders(t, web, "1")
			testrig.Elapse(5 * time.Minute)
			beside(t, r, subscribe.To("order.placed", j.Handler, cache, subscribe.Name(returnsAs))).Started(t)
			testrig.Elapse(5 * time.Minute)
			j.Want(t, "1")
			for _, rec := range r.Store.Records(storage.Inbox) {
				if rec.State() != storage.StateSucceeded {
					t.Errorf("%s: a row of %q is %s: %s", returnsAs, rec.Subscriber, rec.State(), rec.LastError)
				}
			}
		})
	}
}

func TestOtherRoleFailsNoRowThatFollowsItsHandler(t *testing.T) {
	t.Parallel()
	inOrder := subscribe.OrderedWith("x")
	for name, c := range map[string]struct {
		web           subscribe.Subscription
		before, after []subscribe.Option
	}{
		"into an order":            {web: on("other"), after: []subscribe.Option{inOrder}},
		"out of an order":          {web: on("other"), before: []subscribe.Option{inOrder}},
		"out of that role's order": {web: on("other", inOrder), before: []subscribe.Option{inOrder}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for offset := range 10 { // one of them puts a poll of the web role inside the Start
				synctest.Test(t, func(t *testing.T) {
					j, r := testrig.NewJournal(), onBroker(t, cap.Options{UnhandledAfter: 30 * time.Second})
					web := beside(t, r, c.web).Started(t)
					testrig.MustDo(t, beside(t, r, c.web, subscribe.To("order.placed", j.Handler, c.before...)).Started(t).Stop(t.Context()))
					placeOrders(t, web, "1", "2", "3")
					testrig.Elapse(40*time.Second + time.Duration(offset)*500*time.Millisecond)
					worker := beside(t, r, c.web, subscribe.To("order.placed", j.Handler, c.after...)).Started(t)
					testrig.Elapse(5 * time.Minute)
					j.Want(t, "1", "2", "3")
					testrig.WantHealth(t, "after the move", worker.Health(t.Context()), true, true, true)
				})
			}
		})
	}
}

func TestRefusedMessageHoldsItsKeyWithoutAnInstance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r := testrig.NewJournal(), onBroker(t, cap.Options{})
		audit, charge := on("order.*"), subscribe.To("order.placed", j.Handler, subscribe.Ordered(), subscribe.HoldOnFailure())
		testrig.MustDo(t, beside(t, r, audit, charge).Started(t).Stop(t.Context()))
		refuseSecond := func(m *transport.Message) (transport.Identity, error) {
			if m.ID == "2" {
				return transport.Identity{}, testrig.ErrInjected
			}
			return transport.Identity{}, nil
		}
		broker := r.Options().Transport
		web := r.Again(t, cap.Options{Transport: broker, MapForeign: refuseSecond}, audit).Started(t)
		for _, id := range []string{"1", "2", "3"} {
			m := &transport.Message{ID: id, Topic: "order.placed", Headers: map[string]string{transport.HeaderKey: "k"}, Body: []byte(strconv.Quote(id))}
			testrig.MustDo(t, broker.Send(t.Context(), []*transport.Message{m})[0])
		}
		testrig.MustDo(t, web.Stop(t.Context()))
		beside(t, r, audit, charge).Started(t)
		testrig.Elapse(time.Minute)
		j.Want(t, "1")

		held := operator.Filter{Box: operator.Received, Subscriber: "order.placed", States: []operator.State{operator.Failed}}
		_, err := r.MustOperator(t).GiveUpMatching(t.Context(), held, operator.Bulk{})
		testrig.MustDo(t, err)
		testrig.Elapse(time.Minute)
		j.Want(t, "1", "3")
	})
}
