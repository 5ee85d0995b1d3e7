package enginetest

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// startProcess starts a bus on the tables of r, with a memqueue of its own.
func startProcess(t *testing.T, r *testrig.Rig, opts cap.Options, subs ...subscribe.Subscription) *testrig.Rig {
	t.Helper()
	opts.Transport = testrig.NewQueue()
	return r.Again(t, opts, subs...).Started(t)
}

// wantUntroubled checks that the buses are healthy, and have nothing to note or flush.
func wantUntroubled(t *testing.T, buses ...*testrig.Rig) {
	t.Helper()
	for i, bus := range buses {
		if h := bus.Health(t.Context()); !h.OK || !h.Ready || testrig.AnyHas(h.Notes, "unroutable") || testrig.AnyHas(h.Notes, "shares these tables") {
			t.Errorf("bus %d has the reasons %q and the notes %q", i, h.Reasons, h.Notes)
		}
		testrig.MustDo(t, bus.Flush(t.Context()))
	}
}

func TestWorkersRunTheJobsOfAStartedAPI(t *testing.T) {
	t.Parallel()
	for _, first := range []string{"worker", "API", "API, which stops"} {
		for _, keys := range []int{0, 3} {
			for _, allow := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s first, %d keys, AllowUnroutable %t", first, keys, allow), func(t *testing.T) {
					t.Parallel()
					synctest.Test(t, func(t *testing.T) { testStartedAPI(t, first, keys, allow) })
				})
			}
		}
	}
}

func testStartedAPI(t *testing.T, first string, keys int, allow bool) {
	t.Helper()
	const jobs = 600 // more than are resumed at once
	tables := testrig.New(t, cap.Options{})
	j := testrig.NewJournal()
	var buses []*testrig.Rig
	startWorker := func() { buses = append(buses, startProcess(t, tables, cap.Options{}, subscribe.To("job", j.Handler))) }
	if first == "worker" {
		startWorker()
	}
	api := startProcess(t, tables, cap.Options{AllowUnroutable: allow})
	testrig.PublishNumbers(t, api, "job", jobs, keys)
	if first != "worker" {
		testrig.Elapse(9 * time.Minute) // the next retry is minutes away
	}
	if first == "API, which stops" {
		testrig.MustDo(t, api.Stop(t.Context()))
	} else {
		buses = append(buses, api)
	}
	if first != "worker" {
		startWorker()
	}
	testrig.Elapse(5 * time.Second)
	testrig.WantNumbers(t, j, jobs, keys)
	testrig.Elapse(metadata.SyncInterval)
	wantUntroubled(t, buses...)
}

func TestAPIKeepsItsJobsForWorkersThatReturn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		worker := testrig.Running(t, cap.Options{}, subscribe.To("job", j.Handler))
		api := startProcess(t, worker, cap.Options{AllowUnroutable: true})
		testrig.MustDo(t, worker.Stop(t.Context()))
		testrig.PublishNumbers(t, api, "job", 10, 0)
		testrig.Elapse(20 * time.Minute)
		if h := api.Health(t.Context()); h.OK || !h.Ready || !testrig.AnyHas(h.Reasons, "no instance completes them") {
			t.Errorf("without workers, the API has the reasons %q, and Ready is %t", h.Reasons, h.Ready)
		}
		startProcess(t, worker, cap.Options{}, subscribe.To("job", j.Handler))
		testrig.Elapse(time.Second)
		testrig.WantNumbers(t, j, 10, 0)
		wantUntroubled(t, api)
	})
}

func TestWorkerPassesOnTheJobsThatItLacks(t *testing.T) {
	t.Parallel()
	for _, keys := range []int{0, 1, 100} {
		for _, late := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d keys, the new worker is late: %t", keys, late), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) { testNewKindOfJob(t, keys, late) })
			})
		}
	}
}

func testNewKindOfJob(t *testing.T, keys int, late bool) {
	t.Helper()
	const jobs = 300
	tables := testrig.New(t, cap.Options{})
	j := testrig.NewJournal()
	var transferred atomic.Int64
	counted := faultstore.Wrap(tables.Store, faultstore.Hooks{Transfer: func(ctx context.Context, m faultstore.Member, to int64, ids []storage.ID) error {
		transferred.Add(int64(len(ids)))
		return m.Transfer(ctx, to, ids...)
	}})
	usual := subscribe.To("job", testrig.Discard[string])
	old := startProcess(t, tables, cap.Options{Storage: counted, AllowUnroutable: !late}, usual)
	if late {
		testrig.PublishNumbers(t, old, "newer", jobs, keys)
		testrig.Elapse(9 * time.Minute)
	}
	newer := startProcess(t, tables, cap.Options{Storage: counted}, usual, subscribe.To("newer", j.Handler))
	if !late {
		testrig.PublishNumbers(t, old, "newer", jobs, keys)
	}
	testrig.Elapse(4 * time.Second)
	testrig.WantNumbers(t, j, jobs, keys)
	if n := transferred.Load(); n > jobs {
		t.Errorf("%d jobs needed %d transfers", jobs, n)
	}
	for _, rec := range tables.Store.Records(storage.Outbox) {
		if rec.Retries > 0 || rec.Takeovers > 0 {
			t.Fatalf("a job has %d attempts and %d crashes", rec.Retries, rec.Takeovers)
		}
	}
	testrig.Elapse(metadata.SyncInterval)
	wantUntroubled(t, old, newer)
}

func TestJobThatNoWorkerHasStaysUnroutable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := testrig.New(t, cap.Options{})
		counter := &callCounter{}
		opts := cap.Options{Storage: faultstore.Wrap(tables.Store, faultstore.Hooks{Before: counter.count})}
		gone := startProcess(t, tables, opts, subscribe.To("rare", testrig.Discard[string], subscribe.Group("gone")))
		first := startProcess(t, tables, opts, subscribe.To("a", testrig.Discard[string]))
		startProcess(t, tables, opts, subscribe.To("b", testrig.Discard[string]))
		testrig.MustDo(t, gone.Stop(t.Context()))
		_, err := tables.MustOperator(t).RemoveSubscription(t.Context(), operator.SubscriptionID{Group: "gone", Subscriber: "rare"}, operator.RemoveOptions{})
		testrig.MustDo(t, err)
		counter.reset()
		testrig.MustDo(t, first.Publish(t.Context(), cap.NoTx, "rare", "x"))
		testrig.Elapse(30 * time.Second)
		testrig.Only(t, first.MustOperator(t), operator.Published, operator.Retrying)
		if calls := counter.reset()[storage.Outbox]; calls["Transfer"] != 0 || calls["Settle"] != 1 {
			t.Errorf("the calls were %v", calls)
		}
		if !testrig.AnyHas(first.Health(t.Context()).Notes, "unroutable") {
			t.Error("Health does not list the topic")
		}
	})
}

func TestOptionalJobIsKeptWhileTheWorkersCannotBeRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		worker := testrig.Running(t, cap.Options{}, subscribe.To("job", j.Handler))
		var down atomic.Bool
		opts := cap.Options{AllowUnroutable: true, Storage: faultstore.Wrap(worker.Store, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if down.Load() && c.Method == "Entries" {
				return testrig.ErrInjected
			}
			return nil
		}})}
		api := startProcess(t, worker, opts, subscribe.To("other", j.Handler))
		down.Store(true)
		testrig.MustDo(t, api.Publish(t.Context(), cap.NoTx, "job", "x"))
		testrig.Elapse(10 * time.Second)
		down.Store(false)
		testrig.Elapse(3 * time.Second)
		j.Want(t, "x")
	})
}

func TestBusSendsAgainOnceItsQueueHasASubscriber(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		publisher := testrig.New(t, cap.Options{})
		startProcess(t, publisher, cap.Options{}, subscribe.To("job", testrig.Discard[string]))
		if !publisher.Started(t).Health(t.Context()).Sending.Resting {
			t.Error("the bus has not left its rows to the worker")
		}
		publisher.Again(t, cap.Options{Storage: testrig.NewStore()}, subscribe.To("local", j.Handler)).Started(t)
		testrig.MustDo(t, publisher.Publish(t.Context(), cap.NoTx, "job", "first"))
		testrig.Elapse(time.Second)
		testrig.MustDo(t, publisher.Publish(t.Context(), cap.NoTx, "local", "second"))
		testrig.Elapse(10 * time.Millisecond)
		j.Want(t, "second")
	})
}

func TestAnnouncedJobNeedsNoPoll(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"unstarted API", "started API", "API that started first", "other worker"} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j := testrig.NewJournal()
				tables := testrig.New(t, cap.Options{})
				opts := cap.Options{Storage: faultstore.Announcing(tables.Store), PollInterval: 10 * time.Second}
				var api *cap.Bus
				if role == "API that started first" {
					api = startProcess(t, tables, opts).Bus
				}
				startProcess(t, tables, opts, subscribe.To("job", j.Handler))
				switch role {
				case "unstarted API":
					var err error
					api, err = cap.New(cap.Options{Storage: opts.Storage, Registry: &subscribe.Registry{}})
					testrig.MustDo(t, err)
				case "started API":
					api = startProcess(t, tables, opts).Bus
				case "other worker":
					api = startProcess(t, tables, opts, subscribe.To("other", j.Handler)).Bus
				}
				for n, key := range []string{"", "k", "", "k"} {
					testrig.Elapse(777 * time.Millisecond)
					var options []cap.PublishOption
					if key != "" {
						options = append(options, cap.WithKey(key))
					}
					tx := tables.BeginTx(t.Context(), t)
					testrig.MustDo(t, api.Publish(t.Context(), tx.Value(), "job", "x", options...))
					testrig.Elapse(200 * time.Millisecond)
					testrig.MustDo(t, tx.Commit())
					testrig.Elapse(10 * time.Millisecond)
					if got := len(j.All()); got != n+1 {
						t.Fatalf("%d of %d jobs have run", got, n+1)
					}
				}
			})
		})
	}
}

func TestAnnouncementsAreFewUnderLoadAndAbsentWithABroker(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		broker      bool
		least, most int64
	}{"memqueue": {least: 6, most: 10}, "broker": {broker: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var calls atomic.Int64
				tables := testrig.New(t, cap.Options{})
				opts := cap.Options{Storage: faultstore.Wrap(faultstore.Announcing(tables.Store), faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
					if c.Method == "Announce" || c.Method == "Listen" {
						calls.Add(1)
					}
					return nil
				}})}
				if c.broker {
					opts.Transport = remoteQueue{tables.Queue}
				}
				tables.Again(t, opts, subscribe.To("job", testrig.Discard[int])).Started(t)
				api := tables.Again(t, opts)
				for n := range 1000 {
					testrig.MustDo(t, api.Publish(t.Context(), cap.NoTx, "job", n))
					time.Sleep(time.Millisecond)
				}
				if n := calls.Load(); n < c.least || n > c.most {
					t.Errorf("1,000 commits in a second made %d calls, want %d to %d", n, c.least, c.most)
				}
			})
		})
	}
}

// remoteQueue stands for a broker.
type remoteQueue struct{ *memqueue.Queue }

func (q remoteQueue) Traits() transport.Traits {
	traits := q.Queue.Traits()
	traits.LocalQueue = ""
	return traits
}
