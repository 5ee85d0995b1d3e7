package peak

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// onDefaultPgxPool returns a service with the four connections that pgx has on a small machine.
func onDefaultPgxPool(t *testing.T) *service {
	t.Helper()
	return newService(t, open(t, "pgx", func(cfg *pgxpool.Config) { cfg.MaxConns = 4 }))
}

// finish runs f in n goroutines, and fails the test if they deadlock.
func (s *service) finish(n int, f func(ctx context.Context) error) {
	ctx, cancel := context.WithTimeout(s.Context(), 2*testwait.Timeout)
	defer cancel()
	errs := make([]error, n)
	harness.Concurrently(n, n, func(i int) { errs[i] = f(ctx) })
	harness.Must(s.T, errors.Join(errs...))
}

// order publishes in a transaction of its own, after calling first there.
func (s *service) order(ctx context.Context, in request, first func(context.Context) error) error {
	s.published.Add(1)
	return in(s, ctx, func(ctx context.Context, tx cap.Tx) error { return errors.Join(first(ctx), s.publish(ctx, tx)) })
}

func nothing(context.Context) error { return nil }

func (s *service) onSecondConnection(ctx context.Context) error {
	return s.db.WithContext(cap.ContextWithTx(ctx, cap.NoTx)).Exec("SELECT 1").Error
}

func TestWorkersGetASecondConnectionBesideRequestsWithDeadlines(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	each(t, func(s *service) {
		s.start(s.record, 4)
		plain, err := s.store.DB().DB()
		harness.Must(s.T, err)
		var requests sync.WaitGroup
		defer requests.Wait()
		ctx, stop := context.WithCancel(s.Context())
		defer stop()
		for range 10 {
			requests.Go(func() {
				for ctx.Err() == nil {
					limited, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
					if conn, err := plain.Conn(limited); err == nil {
						time.Sleep(20 * time.Millisecond)
						_ = conn.Close()
					}
					cancel()
				}
			})
		}
		s.finish(conns-2, func(ctx context.Context) (err error) {
			for range 5 {
				err = errors.Join(err, s.order(ctx, inGorm, func(ctx context.Context) error {
					time.Sleep(hold)
					return s.onSecondConnection(ctx)
				}))
			}
			return err
		})
		stop()
		s.expectEffects()
	}, "postgres", "mariadb", "own")
}

func TestJoinTxWithoutItsContextFinishesAndWarns(t *testing.T) {
	t.Parallel()
	s := onDefaultPgxPool(t)
	var log harness.LogBuffer
	s.start(s.record, 1, harness.WithLog(&log, slog.LevelWarn))
	var begun sync.WaitGroup
	begun.Add(3)
	s.finish(3, func(outside context.Context) error {
		return s.order(outside, inJoinTx, func(context.Context) error {
			begun.Done()
			begun.Wait()
			return s.order(outside, inJoinTx, nothing)
		})
	})
	s.expectEffects()
	if text := log.String(); !strings.Contains(text, "because open transactions make this call without their context") || !strings.Contains(text, "progress_test.go") {
		t.Errorf("the log does not name the cause and the caller: %q", text)
	}
}

func TestSlowHandlersLeaveJoinTxTwoConnections(t *testing.T) {
	t.Parallel()
	for _, s := range []*service{onDefaultPgxPool(t), newService(t, open(t, "postgres", nil))} {
		open, release := s.blockingHandlers()
		harness.Must(t, s.order(t.Context(), inJoinTx, nothing))
		s.publishMany(3 * conns)
		most := int64(s.store.MaxTx() - 1)
		testwait.Eventually(t, "handlers use their slots", func() bool { return open.Load() >= most })
		time.Sleep(100 * time.Millisecond) // a further handler could begin now
		s.finish(1, func(ctx context.Context) error { return s.order(ctx, inJoinTx, s.onSecondConnection) })
		if got := open.Load(); got != most {
			t.Errorf("%d handlers have a transaction, want %d", got, most)
		}
		release()
		s.expectEffects()
	}
}

func TestStopAfterAFullPoolLeavesNoGoroutine(t *testing.T) { //nolint:paralleltest // it looks at all goroutines
	each(t, func(s *service) {
		// After a slow write, pgx reads in the background until that connection of the application's pool is used again.
		ignored := []goleak.Option{goleak.IgnoreCurrent(), goleak.IgnoreAnyFunction("github.com/jackc/pgx/v5/pgconn/internal/bgreader.(*BGReader).bgRead")}
		s.start(s.record, 4)
		stop := s.crowd(2*conns, 50*time.Millisecond, inGorm)
		testwait.Eventually(s.T, "messages are handled", func() bool { return s.handled.Load() >= 20 })
		stop()
		harness.Stop(s.T, s.bus)
		if !testwait.NewBudget(testwait.Timeout).Poll(func() bool { return goleak.Find(ignored...) == nil }) {
			s.Error(goleak.Find(ignored...))
		}
	}, "own", "pgx")
}

func TestTimedStopAtAPeak(t *testing.T) { //nolint:paralleltest // it measures real time
	testenv.Timed(t)
	each(t, func(s *service) {
		s.start(s.record, 4)
		s.fixedRate = true
		stop := s.crowd(300, hold, inGorm)
		defer stop() // a cleanup would run after the test has cancelled the requests
		s.keepsUp("handled", s.handled.Load)
		begun := time.Now()
		err := s.bus.Stop(s.Context())
		took := time.Since(begun)
		s.Logf("Stop has taken %s", took)
		if err != nil || took > 10*time.Second {
			s.Errorf("want a clean stop in a few seconds: %v", err)
		}
	}, "postgres", "pgx", "own mariadb")
}

func TestTimedSecondConnectionsAfterALock(t *testing.T) { //nolint:paralleltest // it measures real time
	testenv.Timed(t)
	// afterLock calls run with a function that needs a locked table twice on a second connection.
	afterLock := func(s *service, dsn string, run func(writeTwice func(context.Context) error)) {
		other := harness.OpenStore(t, "postgres", dsn, 4).DB()
		harness.Must(t, other.Exec("CREATE TABLE notes (n integer)").Error)
		lock := other.Begin()
		harness.Must(t, lock.Exec("LOCK TABLE notes").Error)
		unlocked := time.Now().Add(5 * time.Second)
		time.AfterFunc(time.Until(unlocked), func() { lock.Rollback() })
		run(func(ctx context.Context) error {
			db := s.db.WithContext(cap.ContextWithTx(ctx, cap.NoTx))
			return errors.Join(db.Exec("INSERT INTO notes VALUES (1)").Error, db.Exec("INSERT INTO notes VALUES (2)").Error)
		})
		late := time.Since(unlocked)
		t.Logf("all have finished %s after the lock", late)
		if late > 4*time.Second {
			t.Error("want about a second")
		}
		s.expectEffects()
	}

	var dsn string
	s := newService(t, open(t, "pgx", func(cfg *pgxpool.Config) {
		cfg.MaxConns = 4
		dsn = cfg.ConnString()
	}))
	afterLock(s, dsn, func(writeTwice func(context.Context) error) {
		s.start(func(ctx context.Context, n int64) error { return errors.Join(s.record(ctx, n), writeTwice(ctx)) }, 4)
		harness.Must(t, inGorm(s, t.Context(), func(ctx context.Context, tx cap.Tx) error {
			s.published.Add(4)
			return errors.Join(s.publish(ctx, tx), s.publish(ctx, tx), s.publish(ctx, tx), s.publish(ctx, tx))
		}))
		testwait.Eventually(t, "the handlers finish", func() bool { return s.handled.Load() == 4 })
	})

	dsn = harness.NewPostgres(t)
	s = newService(t, harness.OpenStore(t, "postgres", dsn, 20))
	s.start(s.record, 4)
	afterLock(s, dsn, func(writeTwice func(context.Context) error) {
		s.finish(30, func(ctx context.Context) error {
			return s.order(ctx, inJoinTx, func(ctx context.Context) error {
				time.Sleep(500 * time.Millisecond) // until all slots are taken
				return writeTwice(ctx)
			})
		})
	})
}
