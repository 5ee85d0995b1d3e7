package jobs

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

// held returns a handler that records a job's start, and then waits until release is closed.
func held(started *harness.Journal, release <-chan struct{}) func(context.Context, string) error {
	return func(ctx context.Context, job string) error {
		started.Add(job)
		select {
		case <-release:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func TestWorkersShareTheJobsOfAnAPIProcess(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		dsn := harness.NewDSN(t, kind)
		store := harness.OpenAnyStore(t, kind, dsn, 4)
		api := newAPI(t, store)
		if h := harness.Health(t.Context(), t, api); !h.OK || !h.Ready || !h.Alive {
			t.Errorf("the API is not healthy: %q", h.Reasons)
		}
		want := harness.PublishRange(t, api, "job", 0, 1000) // before any worker runs

		// The first worker takes all jobs from the outbox, so the second gets its share from the inbox.
		all, second := new(harness.Journal), new(harness.Journal)
		secondHasOne := make(chan struct{})
		first := startWorker(t, harness.OpenAnyStore(t, kind, dsn, 8), harness.Subscribe("job", held(all, secondHasOne), subscribe.OwnWorkers()))
		all.Wait(t, 1)
		harness.Must(t, first.Flush(t.Context()))
		startWorker(t, harness.OpenAnyStore(t, kind, dsn, 8), harness.Subscribe("job", func(ctx context.Context, job string) error {
			all.Add(job)
			return second.Handle(ctx, job)
		}, subscribe.OwnWorkers()))
		second.Wait(t, 1)
		close(secondHasOne)

		harness.Stop(t, first)
		want = append(want, harness.PublishRange(t, api, "job", 1000, 1020)...)
		harness.WaitStoreIdle(t, store)
		all.Exactly(t, want)
	})
}

func TestWorkersWithDifferentHandlersShareTheSQLQueue(t *testing.T) {
	t.Parallel()
	dsn := harness.NewDSN(t, "postgres")
	store, j := harness.OpenStore(t, "postgres", dsn, 4), new(harness.Journal)
	for _, topic := range []string{"mail", "video"} {
		queue := sqlqueue.New(sqlqueue.Config{Driver: pgqueue.Driver(), DSN: dsn, MaxConns: 3})
		t.Cleanup(func() { harness.Must(t, queue.Close()) })
		harness.StartBus(t, harness.OpenStore(t, "postgres", dsn, 8), queue, harness.WithSubscriptions(subscribe.To(topic, j.Handle, subscribe.Group(topic))))
	}
	api := newAPI(t, store)
	j.WaitExactly(t, store.DB(), append(harness.PublishRange(t, api, "mail", 0, 20), harness.PublishRange(t, api, "video", 20, 40)...))
}

func TestKeysDelaysAndTimersWorkFromAnAPIProcess(t *testing.T) {
	t.Parallel()
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		dsn := harness.NewDSN(t, kind)
		store := harness.OpenStore(t, kind, dsn, 4)
		timers := func(o *cap.Options) { o.Timers = true }
		api := newAPI(t, store, timers)
		ordered, later := new(harness.Journal), new(harness.Journal)
		for range 2 {
			harness.StartBus(t, harness.OpenStore(t, kind, dsn, 8), memqueue.New(memqueue.Config{}), timers,
				harness.WithSubscriptions(harness.Subscribe("ordered", ordered.Handle, subscribe.Ordered()), harness.Subscribe("later", later.Handle)))
		}
		var want []string
		for n := range 30 {
			want = append(want, fmt.Sprint(n))
			harness.Must(t, api.Publish(t.Context(), cap.NoTx, "ordered", fmt.Sprint(n), cap.WithKey("key")))
		}
		id := cap.IDFor("later", "cancelled")
		harness.Must(t, api.PublishMany(t.Context(), cap.NoTx,
			cap.Outgoing{Topic: "later", Msg: "delayed", Opts: []cap.PublishOption{cap.WithDelay(time.Millisecond)}},
			cap.Outgoing{Topic: "later", Msg: "cancelled", Opts: []cap.PublishOption{cap.WithDelay(time.Hour), cap.WithID(id)}},
			cap.Outgoing{Topic: "later", Msg: "replaced", Opts: []cap.PublishOption{cap.WithDelay(time.Hour), cap.WithTimer("t")}}))
		harness.Must(t, api.Cancel(t.Context(), id))
		harness.Must(t, api.Publish(t.Context(), cap.NoTx, "later", "after the cancellation", cap.WithID(id)))
		harness.Must(t, api.Publish(t.Context(), cap.NoTx, "later", "timer", cap.WithTimer("t")))

		later.WaitExactly(t, store.DB(), []string{"delayed", "after the cancellation", "timer"})
		if got := ordered.Entries(); !slices.Equal(got, want) {
			t.Errorf("the jobs of one key ran as %q", got)
		}
	})
}

func TestUrgentJobOvertakesABacklogAboveTheLimit(t *testing.T) {
	t.Parallel()
	const limit, backlog = 100, 12000 // a receiver can exceed the limit by about 5,000
	const urgentWorkers, bulkWorkers = 6, 2
	for _, kind := range []string{"postgres", "mariadb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			dsn := harness.NewDSN(t, kind)
			api := newAPI(t, harness.OpenStore(t, kind, dsn, 4))
			store := harness.OpenStore(t, kind, dsn, urgentWorkers+bulkWorkers+4)
			started, done := new(harness.Journal), new(harness.Journal)
			release := make(chan struct{})
			defer close(release)
			handler := inTransaction(store, func(ctx context.Context, job string) error {
				if job == "urgent" {
					return done.Handle(ctx, job)
				}
				return held(started, release)(ctx, job)
			})
			harness.StartBus(t, store, memqueue.New(memqueue.Config{}), func(o *cap.Options) { o.MaxInboxBacklog = limit }, harness.WithSubscriptions(
				harness.Subscribe("urgent", handler, subscribe.OwnWorkers(), subscribe.Concurrency(urgentWorkers)),
				harness.Subscribe("bulk", handler, subscribe.OwnWorkers(), subscribe.Concurrency(bulkWorkers))))

			harness.Must(t, api.PublishMany(t.Context(), cap.NoTx, slices.Repeat([]cap.Outgoing{{Topic: "bulk", Msg: "bulk"}}, backlog)...))
			received := func() int { return harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received") }
			testwait.WhileProgressing(t, "the backlog is in the inbox", received, func() bool { return received() == backlog })
			started.Wait(t, bulkWorkers)
			harness.Must(t, api.Publish(t.Context(), cap.NoTx, "urgent", "urgent"))
			done.Wait(t, 1)
			if n := started.Len(); n != bulkWorkers {
				t.Errorf("%d other jobs have started, want %d", n, bulkWorkers)
			}
		})
	}
}

// inTransaction returns a handler that holds a connection while next runs.
func inTransaction(store *gormstore.Store, next func(context.Context, string) error) func(context.Context, string) error {
	db := store.ContextDB()
	return func(ctx context.Context, job string) error {
		if err := db.WithContext(ctx).Exec("SELECT 1").Error; err != nil {
			return err
		}
		return next(ctx, job)
	}
}
