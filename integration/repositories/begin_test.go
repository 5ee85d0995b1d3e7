package repositories

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/sqltx/pool/txlimit"
	"github.com/capbus/gocap/internal/sqltx/tx/ahead"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// This file tests that an attempt counts unless its BEGIN was sent and not confirmed.

// wantNoAttempt disturbs the connection at BEGIN of a message's first call, which runs f.
func (s *site) wantNoAttempt(name string, disturb func(*tappedConn), f work) {
	s.Helper()
	var calls, attempt, afterCommit atomic.Int64
	s.tap.onBegin.Store(&disturb)
	s.handle("serializable", func(ctx context.Context) error {
		info, _ := cap.InfoFromContext(ctx)
		attempt.Store(int64(info.Attempt))
		if calls.Add(1) > 1 {
			return nil
		}
		_, err := storage.TxFromContext(ctx)
		return errors.Join(err, cap.AfterCommit(ctx, func(context.Context) { afterCommit.Add(1) }), f(ctx))
	})
	testwait.Eventually(s.T, name+": the handler is repeated", func() bool {
		s.bus.Wake()
		return calls.Load() > 1
	})
	s.expect(name, "")
	if attempt.Load() != 1 || afterCommit.Load() != 0 {
		s.Errorf("%s: attempt %d, %d calls of AfterCommit", name, attempt.Load(), afterCommit.Load())
	}
}

func TestDeadConnectionAtBeginCostsNoAttempt(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		handlers := map[string]work{
			"error returned":  func(ctx context.Context) error { return insert(ctx, s.sql, 1) },
			"error flattened": func(ctx context.Context) error { return errors.New(fmt.Sprint("insert: ", insert(ctx, s.sql, 1))) },
			"error ignored": func(ctx context.Context) error {
				s.gorm.WithContext(ctx).Create(&item{1})
				return nil
			},
		}
		if !strings.HasPrefix(s.kind, "tapped pgx") { // pgxstore sends no BEGIN for a rollback, and a success together with COMMIT
			s.warm()
			handlers["no statement"] = func(context.Context) error { return nil }
			handlers["failure before a statement"] = func(context.Context) error { return errPlanned }
		}
		for name, f := range handlers {
			s.wantNoAttempt(name, func(c *tappedConn) { _ = c.Close() }, f)
		}
	}, "tapped cache_statement", "tapped pgx", "tapped pgx unpipelined")
}

// hidingStore wraps its transactions, and so hides their optional interfaces.
type hidingStore struct{ storage.Storage }

func (w hidingStore) Unwrap() storage.Storage { return w.Storage }

func (w hidingStore) Begin(ctx context.Context) (storage.Tx, error) {
	tx, err := w.Storage.Begin(ctx)
	return struct{ storage.Tx }{tx}, err
}

func TestDeadConnectionAtBeginCostsNoAttemptBehindAWrapper(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		run := func(ctx context.Context, _ int) error { return (*s.work.Load())(ctx) }
		s.bus = harness.StartBus(s.T, hidingStore{s.store}, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(
			harness.Subscribe("serializable", run, subscribe.FailedRetryCount(2), subscribe.Isolation(sql.LevelSerializable))))
		s.wantNoAttempt("wrapped", func(c *tappedConn) { _ = c.Close() }, func(ctx context.Context) error { return insert(ctx, s.sql, 1) })
	}, "tapped cache_statement")
}

func TestSilenceAtBeginCostsNoAttemptDespiteAShortDeadline(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, text := range []string{"INSERT INTO items VALUES (1)", "SELECT n FROM items"} { // a read outlives its context
		eachSite(t, func(s *site) {
			s.start()
			s.wantNoAttempt(text, func(c *tappedConn) { c.silent.Store(true) }, func(ctx context.Context) error {
				ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
				defer cancel()
				return s.gorm.WithContext(ctx).Exec(text).Error
			})
		}, "tapped cache_statement")
	}
}

func TestSilenceAtBeginCostsNoAttemptDespiteATimeout(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, f := range []func(s *site) work{
		func(s *site) work { return func(ctx context.Context) error { return insert(ctx, s.sql, 1) } },
		func(*site) work { return func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() } },
	} {
		eachSite(t, func(s *site) {
			s.startOnly(subscribe.FailedRetryCount(2), subscribe.Timeout(ahead.BeginTimeout/2))
			s.wantNoAttempt("timed out", func(c *tappedConn) { c.silent.Store(true) }, f(s))
		}, "tapped cache_statement")
	}
}

// startOnly is start with only the topic "serializable", which gets the options.
func (s *site) startOnly(options ...subscribe.Option) {
	run := func(ctx context.Context, _ int) error { return (*s.work.Load())(ctx) }
	options = append(options, subscribe.Isolation(sql.LevelSerializable))
	s.bus = harness.StartBus(s.T, s.store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("serializable", run, options...)))
}

// wantAttempt expects that the first call of f counts, and that its message is not due again.
func (s *site) wantAttempt(name string, f func(ctx context.Context, tx *gorm.DB) error) {
	s.Helper()
	var calls atomic.Int64
	handler := gormstore.Handle(func(ctx context.Context, tx *gorm.DB, _ int) error {
		calls.Add(1)
		return f(ctx, tx)
	})
	s.handle("serializable", func(ctx context.Context) error { return handler(ctx, 0) })
	db := s.store.DB()
	testwait.Eventually(s.T, name+": an attempt is counted", func() bool {
		return harness.Int(s.T, db, "SELECT count(*) FROM cap_received WHERE retries > 0") > 0
	})
	due := harness.Int(s.T, db, "SELECT count(*) FROM cap_received WHERE due_at < now() + interval '30 minutes'")
	if calls.Load() != 1 || due != 0 {
		s.Errorf("%s: %d calls, and %d messages are due", name, calls.Load(), due)
	}
	harness.Must(s.T, db.Exec("DELETE FROM cap_received").Error)
}

// delayBegin delays the reply to the next BEGIN. The channel is closed when that BEGIN is sent.
func (s *site) delayBegin(stall time.Duration) <-chan struct{} {
	sent := make(chan struct{})
	s.tap.onBegin.Store(new(func(c *tappedConn) {
		c.stall.Store(int64(stall))
		close(sent)
	}))
	return sent
}

func TestAttemptCountsIfBeginIsConfirmedLate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		stall    time.Duration
		attempts int
		result   error
	}{
		"a gateway's timeout": {120 * time.Millisecond, 1, fmt.Errorf("gateway: %w", context.DeadlineExceeded)},
		"Reject":              {time.Second, 5, subscribe.Reject(errPlanned)},
		"RetryAfter":          {time.Second, 5, subscribe.RetryAfter(time.Hour, errPlanned)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, "tapped cache_statement")
			s.startOnly(subscribe.FailedRetryCount(c.attempts))
			s.delayBegin(c.stall)
			s.wantAttempt("after a statement", func(_ context.Context, tx *gorm.DB) error {
				if err := tx.Create(&item{1}).Error; err != nil {
					t.Error(err)
				}
				return c.result
			})
			sent := s.delayBegin(c.stall)
			s.wantAttempt("before the reply to BEGIN", func(context.Context, *gorm.DB) error {
				<-sent
				return c.result
			})
		})
	}
}

// The handler's context ends while BEGIN is on its way, as when one goroutine's failure cancels another's write.
func TestAttemptCountsIfAContextEndsBeforeBeginIsConfirmed(t *testing.T) {
	t.Parallel()
	write := func(tx *gorm.DB) error { return tx.Create(&item{1}).Error }
	for name, c := range map[string]struct {
		timesOut bool // otherwise the handler cancels the call
		call     func(tx *gorm.DB) error
	}{
		"cancelled write":    {false, write},
		"cancelled read":     {false, func(tx *gorm.DB) error { return tx.Find(&[]item{}).Error }},
		"Timeout in a write": {true, write},
		"Timeout without a statement": {true, func(tx *gorm.DB) error {
			<-tx.Statement.Context.Done()
			return nil
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const timeout = time.Second
			s := newSite(t, "tapped cache_statement")
			s.startOnly(subscribe.FailedRetryCount(1), subscribe.Timeout(timeout))
			cancelled, cancel := context.WithCancel(t.Context())
			defer cancel()
			delay := func() {
				if !c.timesOut {
					cancel()
				}
				time.Sleep(timeout + timeout/2)
			}
			s.tap.onBegin.Store(new(func(conn *tappedConn) { conn.beforeRead.Store(&delay) }))
			s.wantAttempt(name, func(ctx context.Context, tx *gorm.DB) error {
				ctx, stop := context.WithCancel(ctx)
				defer stop()
				defer context.AfterFunc(cancelled, stop)()
				return errors.Join(errPlanned, c.call(tx.WithContext(ctx)))
			})
		})
	}
}

// Otherwise further handlers would get slots, and take the connections that are left for the bus and for requests.
func TestTimedOutAttemptKeepsItsSlotWhileBeginIsOnItsWay(t *testing.T) {
	t.Parallel()
	s := newSite(t, "tapped cache_statement")
	s.startOnly(subscribe.FailedRetryCount(1), subscribe.Timeout(time.Second))
	contexts := make(chan context.Context, 1)
	s.tap.onBegin.Store(new(func(c *tappedConn) {
		c.beforeRead.Store(new(func() {
			<-(<-contexts).Done()
			time.Sleep(100 * time.Millisecond) // a wrong release needs a moment
			if taken, _ := txlimit.Of(s.store).Counts(txlimit.Handler); taken != 1 {
				t.Errorf("%d slots are taken", taken)
			}
		}))
	}))
	s.wantAttempt("timed out", func(ctx context.Context, _ *gorm.DB) error {
		contexts <- ctx
		<-ctx.Done()
		return ctx.Err()
	})
	testwait.Eventually(t, "the slot is free", func() bool {
		taken, _ := txlimit.Of(s.store).Counts(txlimit.Handler)
		return taken == 0
	})
}

// pgx closes the connection after the refused commit, while BEGIN is still deferred.
func TestAttemptCountsIfTheHandlerCommitsBeforeAnyStatement(t *testing.T) {
	t.Parallel()
	s := newSite(t, "tapped cache_statement")
	s.startOnly(subscribe.FailedRetryCount(1))
	s.wantAttempt("commit", func(_ context.Context, tx *gorm.DB) error { return tx.Commit().Error })
}

func TestAttemptCountsIfAnotherTransactionCannotBegin(t *testing.T) {
	t.Parallel()
	s := newSite(t, "tapped cache_statement")
	s.startOnly(subscribe.FailedRetryCount(1))
	var breakEach func(*tappedConn)
	breakEach = func(c *tappedConn) {
		_ = c.Close()
		s.tap.onBegin.Store(&breakEach)
	}
	s.wantAttempt("InTx", func(ctx context.Context, _ *gorm.DB) error {
		value, err := cap.TxFromContext(ctx) // unlike that of Handle, it has the context of its BEGIN
		if err != nil {
			return err
		}
		tx := value.(*gorm.DB)
		if err := tx.Create(&item{1}).Error; err != nil {
			t.Error(err)
		}
		s.tap.onBegin.Store(&breakEach)
		defer s.tap.onBegin.Store(nil)
		separate := cap.ContextWithTx(tx.Statement.Context, cap.NoTx)
		//nolint:contextcheck // the transaction's context is the input
		err = s.bus.InTx(storage.ContextWithIsolation(separate, sql.LevelSerializable), func(ctx context.Context, _ cap.Tx) error {
			return insert(ctx, s.sql, 2)
		})
		s.refused("InTx", err, "")
		return err
	})
}

// Otherwise a handler whose deadline always ends before the reply to BEGIN would be repeated forever.
func TestRetryDoesNotDeferBegin(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		disturb   func(*tappedConn)
		wantCalls int64
	}{
		"after an unconfirmed BEGIN":    {func(c *tappedConn) { _ = c.Close() }, 3},
		"after an error without a text": {func(*tappedConn) {}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, "tapped exec")
			s.startOnly(subscribe.FailedRetryCount(2))
			s.tap.onBegin.Store(&c.disturb)
			var calls atomic.Int64
			s.handle("serializable", func(ctx context.Context) error {
				call := "first call"
				if calls.Add(1) > 1 {
					call = "retry"
				}
				_, _ = s.sql.ExecContext(ctx, "SELECT $1::text", call) // it fails on the closed connection
				return errors.New("")
			})
			testwait.Eventually(t, "the attempts are used up", func() bool {
				return harness.Int(t, s.store.DB(), "SELECT count(*) FROM cap_received WHERE retries = 2") > 0
			})
			if calls.Load() != c.wantCalls || !s.tap.sentTogether("retry") || s.tap.sentTogether("begin isolation", "retry") {
				t.Errorf("%d calls, want %d; each retry must send BEGIN alone", calls.Load(), c.wantCalls)
			}
		})
	}
}

// Otherwise these messages would be repeated forever.
func TestFirstStatementThatEndsItsConnectionCostsAnAttempt(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		s.fails("killed", "terminating", func(ctx context.Context) error {
			return errors.New(fmt.Sprint("kill: ", s.gorm.WithContext(ctx).Exec("SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)").Error))
		})
		for _, limit := range []time.Duration{100 * time.Microsecond, time.Millisecond, 50 * time.Millisecond} {
			s.fails("timed out", "planned", func(ctx context.Context) error {
				ctx, cancel := context.WithTimeout(ctx, limit)
				defer cancel()
				return errors.Join(errPlanned, s.gorm.WithContext(ctx).Exec("INSERT INTO items SELECT 1 FROM pg_sleep(60)").Error)
			})
		}
	}, "postgres", "pgx")
}
