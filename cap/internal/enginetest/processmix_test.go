package enginetest

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestAllowUnroutableKeepsTheJobsOfAWorkerWithoutALease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		tables := testrig.New(t, cap.Options{})
		var down atomic.Bool
		cutOff := faultstore.Wrap(tables.Store, faultstore.Hooks{Before: func(context.Context, faultstore.Call) error {
			if down.Load() {
				return testrig.ErrInjected
			}
			return nil
		}})
		startProcess(t, tables, cap.Options{Storage: cutOff}, subscribe.To("job", j.Handler))
		api := startProcess(t, tables, cap.Options{AllowUnroutable: true}, unrelated())
		down.Store(true)
		testrig.Elapse(time.Minute)
		testrig.PublishNumbers(t, api, "job", 10, 2)
		testrig.Elapse(10 * time.Minute)
		down.Store(false)
		testrig.Elapse(5 * time.Second)
		testrig.WantNumbers(t, j, 10, 2)

		testrig.MustDo(t, api.Publish(t.Context(), cap.NoTx, "unknown", "discarded"))
		testrig.Elapse(metadata.SyncInterval)
		wantUntroubled(t, api)
	})
}

func TestOptionalTopicsApplyWithoutAnySubscription(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, cap.Options{OptionalTopics: []string{"drafted"}})
		testrig.PublishNumbers(t, r, "drafted", 3, 1)
		testrig.Elapse(time.Second)
		wantUntroubled(t, r)
	})
}

func TestKeyAlternatesBetweenWorkers(t *testing.T) {
	t.Parallel()
	for _, keyRun := range []int{0, 8} {
		t.Run(fmt.Sprint("KeyRun ", keyRun), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { testAlternatingKey(t, keyRun) })
		})
	}
}

func testAlternatingKey(t *testing.T, keyRun int) {
	t.Helper()
	const jobs = 400
	j := testrig.NewJournal()
	tables := testrig.New(t, cap.Options{})
	var transferred atomic.Int64
	count := func(ctx context.Context, m faultstore.Member, to int64, ids []storage.ID) error {
		transferred.Add(int64(len(ids)))
		return m.Transfer(ctx, to, ids...)
	}
	opts := cap.Options{KeyRun: keyRun, Storage: faultstore.Wrap(faultstore.Announcing(tables.Store), faultstore.Hooks{Transfer: count})}
	topics := []string{"even", "odd"}
	even := startProcess(t, tables, opts, subscribe.To(topics[0], j.Handler, subscribe.OrderedWith("both")))
	odd := startProcess(t, tables, opts, subscribe.To(topics[1], j.Handler, subscribe.OrderedWith("both")))
	testrig.Elapse(time.Minute)
	msgs := make([]cap.Outgoing, jobs)
	for n := range msgs {
		msgs[n] = cap.Outgoing{Topic: topics[n%2], Msg: strconv.Itoa(n), Opts: []cap.PublishOption{cap.WithKey("k")}}
	}
	testrig.MustDo(t, even.PublishMany(t.Context(), cap.NoTx, msgs...))
	testrig.Elapse(50 * time.Second)
	testrig.WantNumbers(t, j, jobs, 1)
	if n := transferred.Load(); n > 40*jobs {
		t.Errorf("%d jobs needed %d transfers", jobs, n)
	}
	wantUntroubled(t, even, odd)
}

func TestAPIGetsRepliesOfWorkers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := testrig.New(t, cap.Options{})
		opts := cap.Options{TopicNamePrefix: "shop"}
		apis := []*testrig.Rig{startProcess(t, tables, opts, subscribe.Replies("doubled")), startProcess(t, tables, opts, subscribe.Replies("doubled"))}
		worker := startProcess(t, tables, opts, subscribe.Reply("double", func(_ context.Context, n int) (int, error) { return 2 * n, nil }))
		for _, api := range apis {
			id := cap.NewID()
			testrig.MustDo(t, api.Publish(t.Context(), cap.NoTx, "double", 21, cap.WithID(id), cap.WithReplyTo("doubled")))
			if n, err := cap.WaitReply[int](t.Context(), api.Bus, "doubled", id); n != 42 || err != nil {
				t.Errorf("got %d, %v", n, err)
			}
		}
		wantUntroubled(t, append(apis, worker)...)
	})
}

func TestDelayedJobsAndTimersOfAnAPIReachLateWorkers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		tables := testrig.New(t, cap.Options{})
		opts := cap.Options{Timers: true, SucceedMessageExpiredAfter: -1, UseStorageLock: true}
		api := startProcess(t, tables, opts)
		later := cap.WithDelay(time.Minute)
		cancelled := cap.NewID()
		testrig.MustDo(t, api.Publish(t.Context(), cap.NoTx, "job", "delayed", later))
		testrig.MustDo(t, api.Publish(t.Context(), cap.NoTx, "job", "cancelled", cap.WithDelay(time.Hour), cap.WithID(cancelled)))
		testrig.MustDo(t, api.Publish(t.Context(), cap.NoTx, "job", "replaced", cap.WithDelay(time.Hour), cap.WithTimer("t")))
		other := startProcess(t, tables, opts, unrelated())
		worker := startProcess(t, tables, cap.Options{Version: "v2", AlsoVersions: []string{"v1"}, UseStorageLock: true}, subscribe.To("job", j.Handler))
		testrig.Elapse(time.Minute + 3*time.Second)
		j.Want(t, "delayed")
		testrig.MustDo(t, api.Cancel(t.Context(), cancelled))
		testrig.MustDo(t, api.Publish(t.Context(), cap.NoTx, "job", "timer", later, cap.WithTimer("t")))
		testrig.Elapse(2 * time.Hour)
		j.Want(t, "delayed", "timer")
		wantUntroubled(t, api, other, worker)
	})
}

func TestWorkerGetsTheJobsThatTheAPIAlsoSubscribesTo(t *testing.T) {
	t.Parallel()
	for name, option := range map[string]subscribe.Option{
		"broadcast": subscribe.Broadcast(func(context.Context) {}), "another group": subscribe.Group("api"), "another name": subscribe.Name("api"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				seen, done := testrig.NewJournal(), testrig.NewJournal()
				tables := testrig.New(t, cap.Options{})
				api := startProcess(t, tables, cap.Options{}, subscribe.To("job", seen.Handler, option, subscribe.Unrelated("test")))
				worker := startProcess(t, tables, cap.Options{}, subscribe.To("job", done.Handler, subscribe.Unrelated("api")))
				testrig.PublishNumbers(t, api, "job", 50, 3)
				testrig.Elapse(5 * time.Second)
				testrig.WantNumbers(t, done, 50, 3)
				testrig.MustDo(t, worker.Publish(t.Context(), cap.NoTx, "job", "50"))
				testrig.Elapse(5 * time.Second)
				testrig.WantNumbers(t, done, 51, 0)
				testrig.WantNumbers(t, seen, 51, 0)
				wantUntroubled(t, api, worker)
			})
		})
	}
}

func TestJobsWaitForTheWorkerThatIsOff(t *testing.T) {
	t.Parallel()
	for _, group := range []string{"test", "reports"} {
		for _, apiSubs := range []release{nil, {unrelated()}} {
			synctest.Test(t, func(t *testing.T) {
				mails, reports := testrig.NewJournal(), testrig.NewJournal()
				tables, opts := testrig.New(t, cap.Options{}), cap.Options{AllowUnroutable: true, UnhandledAfter: time.Minute}
				night := startProcess(t, tables, opts, subscribe.To("report", reports.Handler, subscribe.Group(group)))
				day := startProcess(t, tables, opts, subscribe.To("mail", mails.Handler))
				api := startProcess(t, tables, opts, apiSubs...)
				testrig.MustDo(t, night.Stop(t.Context()))
				testrig.PublishNumbers(t, api, "report", 20, 2)
				testrig.PublishNumbers(t, api, "mail", 20, 2) // with the same keys
				testrig.Elapse(10 * time.Minute)
				testrig.WantNumbers(t, mails, 20, 2)
				wantUntroubled(t, api, day)
				testrig.MustDo(t, night.Start(t.Context()))
				testrig.Elapse(5 * time.Second)
				testrig.WantNumbers(t, reports, 20, 2)
			})
		}
	}
}
