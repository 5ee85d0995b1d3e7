package recovery

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestRestartsDoNotCountAsAttempts: a service that is restarted again
// and again counts no attempt for it, and what it left goes on at once.
func TestRestartsDoNotCountAsAttempts(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachDeployment(t, func(t *testing.T, open harness.StartInstance) {
		t.Helper()
		var done harness.Journal
		handler := func(ctx context.Context, id string) error {
			info, _ := cap.InfoFromContext(ctx)
			select {
			case <-time.After(5 * time.Millisecond):
			case <-ctx.Done():
				return ctx.Err()
			}
			if info.Attempt < 3 {
				return harness.ErrRollback
			}
			return done.Handle(ctx, id)
		}
		run := func() *harness.Service {
			return open(harness.WithSubscriptions(harness.Subscribe("t", handler)), func(o *cap.Options) {
				o.FailedRetryCount, o.StopTimeout, o.FallbackWindow = 25, 30*time.Second, harness.Never // a lease is not waited for
			})
		}
		s := run()
		want := harness.PublishRange(t, s.Bus, "t", 0, 200)
		for round := range 5 {
			done.Wait(t, 20*(round+1))
			_ = s.Bus.Stop(t.Context()) // it may say that work was cut
			harness.Must(t, s.Store.Close())
			s = run()
		}
		done.Wait(t, len(want))
		harness.WaitIdle(t, s.Store.DB())
		for _, id := range want {
			if done.Count(id) == 0 {
				t.Errorf("%s was not handled", id)
			}
		}
		if bad := harness.Strings(t, s.Store.DB(), "SELECT concat(status, ' ', retries, ' ', takeovers) FROM cap_received WHERE status <> 2 OR retries <> 2 OR takeovers <> 0"); len(bad) > 0 {
			t.Errorf("%d rows are counted wrongly: %q", len(bad), bad[0])
		}
	})
}

// TestStopEndsSendsToASilentBroker: sends that get no answer end with the stop,
// and what was not confirmed is sent by the next start.
func TestStopEndsSendsToASilentBroker(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	stopWhileMute(t)
}

const muteStopTimeout = 5 * time.Second

// stopWhileMute returns the duration of the Stop.
func stopWhileMute(t *testing.T) time.Duration {
	t.Helper()
	r := harness.NewRabbit(t)
	var j harness.Journal
	store := harness.NewStore(t, "postgres")
	another := func() *cap.Bus {
		return harness.NewBus(t, store, nil, r.Options, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), func(o *cap.Options) { o.StopTimeout = muteStopTimeout })
	}
	bus := another()
	harness.Must(t, testenv.Started(t.Context(), bus))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "first"))
	j.Wait(t, 1)
	unmute := r.Mute()
	defer unmute()
	want := append(harness.PublishRange(t, bus, "t", 0, 200), "first")
	testwait.Eventually(t, "they wait for an answer", func() bool { return bus.Health(t.Context()).Sending.InHand > 0 })
	begun := time.Now()
	if err := bus.Stop(context.WithoutCancel(t.Context())); err != nil {
		t.Log(err)
	}
	took := time.Since(begun)
	unmute()
	r.ResetNetwork(true) // cuts what hangs
	next := another()
	harness.Must(t, testenv.Started(t.Context(), next))
	j.Wait(t, len(want))
	harness.WaitIdle(t, store.DB())
	harness.Must(t, next.Stop(t.Context()))
	j.Exactly(t, want)
	return took
}

// TestStopUnderLoadCausesNoError: stopping under load, again and again, is no error to
// anybody, and nothing is lost or counted.
func TestStopUnderLoadCausesNoError(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	t.Run("sqlite, memqueue", func(t *testing.T) {
		t.Parallel()
		stopQuietly(t, harness.OpenSQLite(t, harness.SQLitePath(t)), harness.WithQueue(memqueue.New(memqueue.Config{})))
	})
	for _, kind := range []string{"postgres", "mariadb"} {
		t.Run(kind+", rabbitmq", func(t *testing.T) {
			t.Parallel()
			r := harness.NewRabbit(t)
			starts := stopQuietly(t, harness.NewStore(t, kind), r.Options)
			if limit := 2 * starts; r.Dials() > limit { // a stop makes none
				t.Errorf("%d connections were made in %d starts, want at most %d", r.Dials(), starts, limit)
			}
		})
	}
}

// stopQuietly returns how often the bus was started.
func stopQuietly(t *testing.T, store *gormstore.Store, change func(*cap.Options)) (starts int) {
	t.Helper()
	const stops = 15
	var log harness.LogBuffer
	var j harness.Journal
	bus := harness.NewBus(t, store, nil, change, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), harness.WithLog(&log, slog.LevelDebug), func(o *cap.Options) {
		o.FallbackWindow = time.Minute // a heartbeat that is late is a warning
	})
	harness.Must(t, bus.Migrate(t.Context()))
	ctx, cancel := context.WithCancel(t.Context())
	var mu sync.Mutex
	var want []string
	var load sync.WaitGroup
	for w := range 4 {
		load.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				id := fmt.Sprint(w, "-", n)
				err := store.DB().Transaction(func(tx *gorm.DB) error { return bus.Publish(context.WithoutCancel(ctx), tx, "t", id) })
				if err != nil {
					t.Errorf("publish while starting and stopping: %v", err)
				}
				mu.Lock()
				want = append(want, id)
				mu.Unlock()
				time.Sleep(3 * time.Millisecond)
			}
		})
	}
	for range stops {
		harness.Must(t, testenv.Started(t.Context(), bus))
		n := j.Len()
		j.Wait(t, n+10)
		harness.Must(t, bus.Stop(t.Context()))
	}
	cancel()
	load.Wait()
	harness.Start(t, bus)
	j.Wait(t, len(want)) // what counts as sent may be with the broker only
	harness.WaitIdle(t, store.DB())
	j.Exactly(t, want)
	for line := range strings.Lines(log.String()) {
		if strings.Contains(line, "level=ERROR") || strings.Contains(line, "level=WARN") && !harness.IsCrashWarning(line) {
			t.Error(line)
		}
	}
	return stops + 1
}

// stops is how often a bus is stopped under load; a full run sets
// GOCAP_STOPS=100.
const stops = 8

// TestStoppedUnderLoad repeatedly starts and stops a bus under load. Each Stop ends before
// its deadline, releases its connections and counts no attempt; the last run finishes the work.
func TestStoppedUnderLoad(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		harness.WithOrderTables(t, store)
		pool, err := store.DB().DB()
		harness.Must(t, err)
		for round := range int(harness.EnvInt(t, "GOCAP_STOPS", stops)) {
			s := stoppable(t, store)
			harness.Must(t, testenv.Started(t.Context(), s.Bus))
			loading, end := context.WithCancel(t.Context())
			var wg sync.WaitGroup
			for w := range 3 {
				wg.Go(func() { orderUntil(loading, s, fmt.Sprintf("%d-%d", round, w)) })
			}
			moved(t, store.DB(), 5)
			err := testwait.Call(t, "Stop while the load goes on", func() error { return s.Bus.Stop(t.Context()) })
			end()
			wg.Wait()
			harness.Must(t, err)
			// The load was cut in transactions, which database/sql ends by and by.
			testwait.Eventually(t, "no connection is in use", func() bool { return pool.Stats().InUse == 0 })
		}
		last := stoppable(t, store)
		harness.Must(t, testenv.Started(t.Context(), last.Bus))
		harness.WaitIdle(t, store.DB())
		harness.Must(t, last.Bus.Stop(t.Context()))
		for what, query := range map[string]string{
			"orders without effect":  "SELECT count(*) FROM orders o WHERE NOT EXISTS (SELECT 1 FROM effects e WHERE e.id = o.id)",
			"effects more than once": "SELECT count(*) - count(DISTINCT id) FROM effects",
			"messages not sent":      "SELECT count(*) FROM cap_published WHERE status <> 2",
			"deliveries not handled": "SELECT count(*) FROM cap_received WHERE status <> 2",
			"attempts counted":       "SELECT (SELECT count(*) FROM cap_published WHERE retries > 0) + (SELECT count(*) FROM cap_received WHERE retries > 0)",
		} {
			if n := harness.Int(t, store.DB(), query); n != 0 {
				t.Errorf("%s: %d", what, n)
			}
		}
	})
}

func stoppable(t *testing.T, store *gormstore.Store) *harness.Service {
	t.Helper()
	s := &harness.Service{Store: store, Queue: memqueue.New(memqueue.Config{})}
	var err error
	s.Bus, err = cap.New(cap.Options{
		Storage: store, Transport: s.Queue, Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
		// A handler may hold the writer of SQLite for half of it, and more is an attempt.
		FallbackWindow: 20 * time.Second, PollInterval: 100 * time.Millisecond, Concurrency: 3, StopTimeout: time.Hour,
		Subscriptions: []subscribe.Subscription{
			harness.RecordEffects(),
			subscribe.To("order.placed", func(ctx context.Context, _ harness.Order) error {
				select { // slow enough to be cut now and then
				case <-time.After(30 * time.Millisecond):
				case <-ctx.Done():
				}
				return ctx.Err()
			}, subscribe.Group("slow")),
		},
	})
	harness.Must(t, err)
	return s
}

// moved waits until n more effects are there.
func moved(t *testing.T, db *gorm.DB, n int) {
	t.Helper()
	goal := harness.Int(t, db, "SELECT count(*) FROM effects") + n
	testwait.Eventually(t, "messages are handled", func() bool { return harness.Int(t, db, "SELECT count(*) FROM effects") >= goal })
}

func orderUntil(ctx context.Context, s *harness.Service, prefix string) {
	for n := 0; ctx.Err() == nil; n++ {
		_ = s.Place(ctx, fmt.Sprintf("%s-%d", prefix, n), nil) // an error is that of a context that ends
		select {
		case <-time.After(5 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}
