package peak

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/sqltx/pool/txlimit"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// hold is how long a request keeps its connection.
const hold = 200 * time.Millisecond

// keepsUp waits until count has caught up with the requests, while they continue.
//
// Unless the test has a fixed rate, the requests keep their connections longer after 400 messages, so that a
// machine that is short of CPU catches up too. That does not help a bus whose statements wait in the pool's
// queue, because those waits grow by the same factor.
func (s *service) keepsUp(what string, count func() int64) {
	caughtUp := testwait.NewBudget(testwait.Timeout).Poll(func() bool {
		published := s.published.Load()
		if !s.fixedRate && published >= 400 {
			s.extraHold.Store(int64(4 * hold))
		}
		return published >= 100 && count() >= published*9/10
	})
	if !caughtUp {
		s.Fatalf("only %d of %d messages are %s", count(), s.published.Load(), what)
	}
}

func TestMessagesAreHandledDuringAPeak(t *testing.T) {
	t.Parallel()
	testHandlingDuringAPeak(t, false)
}

func TestTimedHandlersKeepTheRateOfAPeak(t *testing.T) { //nolint:paralleltest // it measures real time
	testenv.Timed(t)
	testHandlingDuringAPeak(t, true)
}

func testHandlingDuringAPeak(t *testing.T, fixedRate bool) {
	t.Helper()
	kinds := []string{"postgres"}
	if testenv.IsFull() {
		kinds = append(kinds, "pgx", "mariadb", "own", "own mariadb")
	}
	for name, requests := range map[string][]request{"gorm": {inGorm}, "JoinTx": {inJoinTx}, "both": {inGorm, inJoinTx}} {
		t.Run(name, func(t *testing.T) {
			each(t, func(s *service) {
				s.fixedRate = fixedRate
				s.start(s.record, 4)
				stop := s.crowd(60, hold, requests...)
				s.keepsUp("handled", s.handled.Load)
				stop()
				s.expectEffects()
			}, kinds...)
		})
	}
}

func TestHandlerGetsNoConnectionOfAnotherTenant(t *testing.T) {
	t.Parallel()
	s := newService(t, open(t, "pgx", func(cfg *pgxpool.Config) {
		cfg.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
			_, err := conn.Exec(ctx, "SELECT set_config('app.tenant', $1, false)", cap.TenantFromContext(ctx))
			return err == nil, err
		}
	}))
	var received atomic.Int64
	s.start(func(ctx context.Context, n int64) error {
		return s.db.WithContext(ctx).Exec("INSERT INTO effects VALUES (?, current_setting('app.tenant'))", n).Error
	}, 4, countReceived(&received))
	stop := s.crowd(50, hold, inGorm)
	s.keepsUp("received", received.Load)
	stop()
	s.expectEffects()
	if n := harness.Int(t, s.store.DB(), "SELECT count(*) FROM effects WHERE tenant <> 't' || n % 7"); n > 0 {
		t.Errorf("%d handlers had a connection of another tenant", n)
	}
}

func TestOwnPoolKeepsReceivingAndWarns(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	each(t, func(s *service) {
		var received atomic.Int64
		s.start(s.record, 4, countReceived(&received))
		stop := s.crowd(60, hold, inGorm)
		s.keepsUp("received", received.Load)
		harness.WantNote(s.T, s.bus, "raise MaxConns")
		stop()
		s.expectEffects()
	}, "own")
}

func TestTimedBusyInstanceIsReady(t *testing.T) { //nolint:paralleltest // it measures real time
	testenv.Timed(t)
	each(t, func(s *service) {
		s.fixedRate = true
		s.start(s.record, 4)
		stop := s.crowd(30, hold, inGorm)
		s.keepsUp("handled", s.handled.Load)
		for range 10 {
			probe, cancel := context.WithTimeout(s.Context(), time.Second)
			if !s.bus.Ready(probe) {
				s.Error("a readiness probe has failed")
			}
			cancel()
			time.Sleep(time.Second)
		}
		harness.WantNote(s.T, s.bus, "raise MaxConns")
		stop()
		s.expectEffects()
	}, "postgres", "pgx", "mariadb")
}

func TestTimedSlowHandlerLeavesTheEnginesTheirConnection(t *testing.T) { //nolint:paralleltest // it measures real time
	testenv.Timed(t)
	each(t, func(s *service) {
		var called atomic.Bool
		waiting, write := context.WithCancel(s.Context())
		defer write()
		working, finish := context.WithCancel(s.Context())
		defer finish()
		s.start(func(ctx context.Context, n int64) error {
			called.Store(true)
			<-waiting.Done()
			err := s.record(ctx, n)
			<-working.Done()
			return err
		}, 1)
		s.publishMany(1)
		testwait.Eventually(s.T, "the handler is called", called.Load)

		// The engines wait for seconds, so they keep the one connection that the requests then return.
		leave := s.occupy(s.store.MaxTx())
		time.AfterFunc(3*time.Second, s.occupy(1))
		_, served := txlimit.Of(s.store).Hold.Queue(s.Context())
		s.bus.Ready(s.Context())
		served(true) // database/sql may have served a later place, whose short wait would end the hold before the probe
		time.Sleep(time.Second)
		write()
		time.Sleep(time.Second)
		probe, cancel := context.WithTimeout(s.Context(), time.Second)
		defer cancel()
		if !s.bus.Ready(probe) {
			s.Error("the readiness probe has failed")
		}
		leave()
		finish()
		s.expectEffects()
	}, "postgres", "pgx", "mariadb")
}

func TestHeartbeatsHaveTheirConnectionFromTheStart(t *testing.T) {
	t.Parallel()
	each(t, func(s *service) {
		s.start(s.record, 1, func(o *cap.Options) { o.FallbackWindow = 10 * harness.Never })
		s.occupy(conns - 1)
		plain, err := s.store.DB().DB()
		harness.Must(s.T, err)
		ctx, cancel := context.WithTimeout(s.Context(), 300*time.Millisecond)
		defer cancel()
		if conn, err := plain.Conn(ctx); err == nil {
			s.Errorf("requests have got the whole pool (%v)", conn.Close())
		}
	}, "postgres", "mariadb")
}

// blockingHandlers starts more handlers than the pool has connections, which keep their transactions until release.
func (s *service) blockingHandlers() (open *atomic.Int64, release func()) {
	open = new(atomic.Int64)
	released := make(chan struct{})
	s.start(func(ctx context.Context, n int64) error {
		err := s.record(ctx, n)
		open.Add(1)
		<-released
		return err
	}, 3*conns)
	release = sync.OnceFunc(func() { close(released) })
	s.Cleanup(release)
	return open, release
}

func (s *service) publishMany(n int) {
	harness.Must(s.T, inGorm(s, s.Context(), func(ctx context.Context, tx cap.Tx) (err error) {
		for range n {
			err = errors.Join(err, s.publish(ctx, tx))
		}
		return err
	}))
	s.published.Add(int64(n))
}

func TestHandlersTakeOnlyWhatRequestsLeave(t *testing.T) {
	t.Parallel()
	each(t, func(s *service) {
		const requests = 3
		most := int64(s.store.MaxTx())
		open, release := s.blockingHandlers()
		leave := s.occupy(requests)
		s.publishMany(3 * conns)
		testwait.Eventually(s.T, "handlers use the rest", func() bool { return open.Load() >= most-requests })
		time.Sleep(300 * time.Millisecond)
		if got := open.Load(); got > most-requests+1 { // the bus's own statements can hide a connection
			s.Errorf("%d handlers have a transaction beside %d requests", got, requests)
		}
		leave()
		testwait.Eventually(s.T, "handlers use all slots", func() bool { return open.Load() == most })

		// Even now a request gets the last connection.
		harness.Must(s.T, testwait.Call(s.T, "JoinTx", func() error { return s.bus.JoinTx(s.Context(), s.publish) }))
		s.published.Add(1)
		release()
		s.expectEffects()
	}, "postgres", "pgx")
}

func TestTransactionsThatNeedASecondConnectionFinish(t *testing.T) {
	t.Parallel()
	each(t, func(s *service) {
		separately := func(ctx context.Context, n int64) error {
			time.Sleep(20 * time.Millisecond)
			ctx = cap.ContextWithTx(ctx, cap.NoTx)
			if n%2 == 0 {
				return s.db.WithContext(ctx).Create(&effect{N: -n}).Error
			}
			return s.bus.InTx(ctx, func(ctx context.Context, _ cap.Tx) error { return s.db.WithContext(ctx).Create(&effect{N: -n}).Error })
		}
		s.start(func(ctx context.Context, n int64) error { return errors.Join(s.record(ctx, n), separately(ctx, n)) }, 2*conns)
		testwait.Call(s.T, "the requests", func() bool {
			harness.Concurrently(50, 50, func(i int) {
				harness.Must(s.T, s.bus.JoinTx(s.Context(), func(ctx context.Context, _ cap.Tx) error {
					return errors.Join(s.publish(ctx, nil), separately(ctx, int64(1000+i)))
				}))
			})
			return true
		})
		s.published.Store(150)
		s.expectEffects()
	}, "postgres", "pgx", "mariadb", "own")
}
