package integration

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/fx"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestC169QuietStop: stopping under load, again and again, is no error to
// anybody, and nothing is lost or counted.
func TestC169QuietStop(t *testing.T) {
	t.Parallel()
	t.Run("sqlite, memqueue", func(t *testing.T) {
		t.Parallel()
		stopQuietly(t, opened(t, file(t)), over(memqueue.New(memqueue.Config{})))
	})
	for _, db := range databases()[1:] {
		t.Run(db.name+", rabbitmq", func(t *testing.T) {
			t.Parallel()
			r := newRabbit(t)
			starts := stopQuietly(t, db.make(t).store, r.options)
			r.mu.Lock()
			defer r.mu.Unlock()
			if most := 2 * starts; r.dials > most { // a stop makes none
				t.Errorf("%d connections were made in %d starts, want at most %d", r.dials, starts, most)
			}
		})
	}
}

// stopQuietly returns how often the bus was started.
func stopQuietly(t *testing.T, store *gormstore.Store, change func(*cap.Options)) (starts int) {
	t.Helper()
	const stops = 15
	var log lines
	var j journal
	bus := made(t, store, nil, change, serving(inHandled("t", j.handle)), logTo(&log, slog.LevelDebug), func(o *cap.Options) {
		o.FallbackWindow = time.Minute // a heartbeat that is late is a warning
	})
	must(t, bus.Migrate(t.Context()))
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
				<-time.After(3 * time.Millisecond)
			}
		})
	}
	for range stops {
		must(t, testenv.Started(t.Context(), bus))
		n := j.len()
		j.wait(t, n+10)
		must(t, bus.Stop(t.Context()))
	}
	cancel()
	load.Wait()
	begun(t, bus)
	j.wait(t, len(want)) // what counts as sent may be with the broker only
	settled(t, store.DB(), window)
	j.exactly(t, want)
	for line := range strings.Lines(log.String()) {
		if strings.Contains(line, "level=ERROR") || strings.Contains(line, "level=WARN") {
			t.Error(line)
		}
	}
	return stops + 1
}

// shopLease is longer than a machine stands still: a lease that is lost is a warning.
const shopLease = 4 * window

// shop is an application on fx, with SQLite.
func shop(t *testing.T, path string, l *lines, handler func(ctx context.Context, db *gorm.DB, id string) error, more ...fx.Option) (*fx.App, *cap.Bus) {
	t.Helper()
	var bus *cap.Bus
	q := memqueue.New(memqueue.Config{})
	app := fx.New(append(more, fx.NopLogger,
		fx.Supply(short(nil, nil, logTo(l, slog.LevelInfo), func(o *cap.Options) { o.FallbackWindow = shopLease })),
		fx.Provide(
			cap.Module,
			func(lc fx.Lifecycle) (*gormstore.Store, error) {
				store, err := sqlite.Open(path, sqlite.Config{BusyTimeout: busy})
				if err == nil {
					t.Cleanup(func() { _ = store.Close() }) // fx runs no hook when the time is up
					lc.Append(fx.StopHook(func() error { l.note("database closed"); return store.Close() }))
				}
				return store, err
			},
			func(s *gormstore.Store) storage.Storage { return s },
			func() transport.Transport { return q },
		),
		cap.Handlers(func(s *gormstore.Store) subscribe.Subscription {
			return inGroup("t", func(ctx context.Context, id string) error { return handler(ctx, s.DB(), id) })
		}),
		fx.Populate(&bus))...)
	must(t, app.Err())
	t.Cleanup(func() { _ = bus.Stop(context.WithoutCancel(t.Context())) }) // as above
	return app, bus
}

func (l *lines) note(text string) { _, _ = fmt.Fprintln(l, text) }

// TestC173StartContextEnds: the bus lives longer than the context that it was
// started with.
func TestC173StartContextEnds(t *testing.T) {
	t.Parallel()
	var j journal
	var log lines
	app, bus := shop(t, file(t), &log, func(ctx context.Context, _ *gorm.DB, id string) error { return j.handle(ctx, id) })
	ctx, cancel := context.WithTimeout(t.Context(), app.StartTimeout())
	defer cancel()
	must(t, app.Start(ctx))
	cancel()                              // as its deadline would, later
	<-time.After(shopLease + time.Second) // a lease that nobody renews would have run out
	must(t, bus.Publish(t.Context(), cap.NoTx, "t", "m"))
	j.wait(t, 1)
	must(t, app.Stop(t.Context()))
	if strings.Contains(log.String(), "WARN") {
		t.Errorf("log: %s", log.String())
	}
}

// TestC175StopTimeoutOfFx: a handler that takes longer than the time for all
// hooks is cut before it is over, the database is closed after the bus, and the
// message is handled after the next start.
func TestC175StopTimeoutOfFx(t *testing.T) {
	t.Parallel()
	for try := 1; !stopByFx(t, try == 3); try++ {
		t.Log("the machine took the time that was left, once more")
	}
}

// stopByFx reports false when the time was up before the bus had stopped, unless it is
// the last try.
func stopByFx(t *testing.T, last bool) bool {
	t.Helper()
	path := file(t)
	var log lines
	working := make(chan struct{})
	app, bus := shop(t, path, &log, func(ctx context.Context, db *gorm.DB, _ string) error {
		close(working)
		select {
		case <-ctx.Done():
		case <-time.After(patience):
		}
		err := db.Exec("SELECT 1").Error // the database is open still
		log.note(fmt.Sprintf("handler ended: %v, database %v", context.Cause(ctx), err))
		return ctx.Err()
	}, fx.StopTimeout(10*time.Second), fx.Invoke(func(lc fx.Lifecycle) {
		lc.Append(fx.StopHook(func() { <-time.After(500 * time.Millisecond) })) // it runs before ours and eats its time
	}))
	must(t, app.Start(t.Context()))
	must(t, bus.Publish(t.Context(), cap.NoTx, "t", "m"))
	<-working
	ctx, cancel := context.WithTimeout(t.Context(), app.StopTimeout())
	defer cancel()
	err := app.Stop(ctx)
	if ctx.Err() != nil && !last {
		return false
	}
	if ctx.Err() != nil || err == nil || !strings.Contains(err.Error(), "1 messages were in flight") {
		t.Errorf("Stop: %v; its context: %v; want an error that says what was cut, in time", err, ctx.Err())
	}
	text := log.String()
	ended, stopped, closed := strings.Index(text, "handler ended: the bus is stopping, database <nil>"), strings.Index(text, "bus stopped"), strings.Index(text, "database closed")
	if ended < 0 || ended > stopped || stopped > closed {
		t.Errorf("order of the end:\n%s", text)
	}
	var j journal
	next := start(t, path, serving(inGroup("t", func(ctx context.Context, id string) error {
		info, _ := cap.InfoFromContext(ctx)
		return j.handle(ctx, fmt.Sprint(id, " ", info.Attempt))
	})), func(o *cap.Options) { o.FallbackWindow = rarely })
	j.wait(t, 1)
	settled(t, next.store.DB(), window)
	j.exactly(t, []string{"m 1"})
	return true
}
