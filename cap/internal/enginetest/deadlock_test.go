package enginetest

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

const conflictWarning = "deadlocks or other conflicts"

// deadlocker is a handler that deadlocks unless it runs alone. The database needs a second to notice that.
type deadlocker struct {
	running, succeeded atomic.Int64
}

func (d *deadlocker) handle(ctx context.Context, _ string) error {
	if _, err := cap.TxFromContext(ctx); err != nil {
		return err
	}
	d.running.Add(1)
	defer d.running.Add(-1)
	testrig.Pause(200 * time.Millisecond)
	if d.running.Load() > 1 {
		testrig.Pause(time.Second)
		return storage.ErrConflict
	}
	d.succeeded.Add(1)
	return nil
}

// smallPool allows eight inbox transactions at once.
type smallPool struct{ *memstore.Store }

func (smallPool) MaxTx() int { return 8 }

func TestDeadlockingHandlersFinishAndGetTheRightAdvice(t *testing.T) {
	t.Parallel()
	for name, store := range map[string]storage.Storage{"few connections": smallPool{testrig.NewStore()}, "no limit": testrig.NewStore()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const messages = 200
				var d deadlocker
				var log testrig.LockedBuffer
				r := testrig.Running(t, cap.Options{Storage: store, Logger: log.Logger()}, subscribe.To("t", d.handle, subscribe.Concurrency(16)))
				testrig.PublishNumbers(t, r, "t", messages, 0)
				testrig.Elapse(time.Minute)
				notes := r.Health(t.Context()).Notes
				if len(notes) != 1 || !testrig.AnyHas(notes, conflictWarning, "subscription t of group test", "one order") {
					t.Errorf("the notes are %q", notes)
				}
				testrig.Elapse(20 * time.Minute)
				if n := d.succeeded.Load(); n != messages {
					t.Errorf("%d of %d messages have succeeded", n, messages)
				}
				if log.Has("wait for database connections") || log.Has("would keep up") || log.Has("handler failed") {
					t.Errorf("the log is\n%s", log.String())
				}
				if notes := r.Health(t.Context()).Notes; len(notes) > 0 {
					t.Errorf("after the backlog, the notes are %q", notes)
				}
			})
		})
	}
}

// conflictingTwice returns a handler whose first two calls for each message have a conflict. Later ones call then.
func conflictingTwice(then func(ctx context.Context, n string) error) func(context.Context, string) error {
	calls := testrig.NewJournal()
	return func(ctx context.Context, n string) error {
		calls.Add(n)
		if own := slices.DeleteFunc(calls.All(), func(other string) bool { return other != n }); len(own) <= 2 {
			return storage.ErrConflict
		}
		return then(ctx, n)
	}
}

func TestHandlerThatHangsInItsTurnDelaysOthersForTenSeconds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var turns atomic.Int64
		release := make(chan struct{})
		defer close(release)
		handler := conflictingTwice(func(context.Context, string) error {
			if turns.Add(1) == 1 {
				<-release
			}
			return nil
		})
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", handler, subscribe.Concurrency(4)))
		testrig.PublishNumbers(t, r, "t", 4, 0)
		testrig.Elapse(9 * time.Second)
		if n := turns.Load(); n != 1 {
			t.Errorf("%d messages have had a turn after 9 s, want 1", n)
		}
		testrig.Elapse(2 * time.Second)
		if n := turns.Load(); n != 4 {
			t.Errorf("%d messages have had a turn after 11 s, want 4", n)
		}
	})
}

func TestMessageThatAlwaysConflictsDoesNotKeepItsTurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var finished atomic.Bool
		handler := conflictingTwice(func(_ context.Context, n string) error {
			if n == "always" {
				return storage.ErrConflict
			}
			finished.Store(true)
			return nil
		})
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", handler, subscribe.Concurrency(2)))
		for _, n := range []string{"always", "twice"} {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", n))
			testrig.Elapse(time.Second)
		}
		if !finished.Load() {
			t.Error("the second message still waits")
		}
	})
}

func TestStopReleasesTheMessagesThatWaitForATurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var turns atomic.Int64
		handler := conflictingTwice(func(context.Context, string) error {
			turns.Add(1)
			testrig.Pause(3 * time.Second)
			return nil
		})
		opts := cap.Options{FailedRetryCount: 1}
		r := testrig.Running(t, opts, subscribe.To("t", handler, subscribe.Concurrency(8)))
		testrig.PublishNumbers(t, r, "t", 8, 0)
		testrig.Elapse(time.Second)
		testrig.MustDo(t, r.Stop(t.Context()))
		if n := turns.Load(); n != 1 {
			t.Errorf("%d messages have had a turn, want 1", n)
		}
		r.Again(t, opts, subscribe.To("t", handler, subscribe.Concurrency(8))).Started(t)
		testrig.Elapse(10 * time.Second)
		if n := turns.Load(); n != 8 {
			t.Errorf("%d messages have run after a restart, want 8", n)
		}
	})
}

func TestOccasionalConflictsGetNoWarning(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		handler := func(context.Context, string) error {
			testrig.Pause(200 * time.Millisecond)
			if calls.Add(1)%10 == 0 {
				return storage.ErrConflict
			}
			return nil
		}
		var log testrig.LockedBuffer
		r := testrig.Running(t, cap.Options{Logger: log.Logger()}, subscribe.To("t", handler, subscribe.Concurrency(8)))
		testrig.PublishNumbers(t, r, "t", 3000, 0)
		testrig.Elapse(2 * time.Minute)
		if calls.Load() < 3300 || log.Has(conflictWarning) {
			t.Errorf("after %d calls, the log is\n%s", calls.Load(), log.String())
		}
	})
}

// serializingStore reports errSerialization as the database's conflict.
type serializingStore struct{ *memstore.Store }

var errSerialization = errors.New("could not serialize access")

func (serializingStore) IsConflict(err error) bool { return errors.Is(err, errSerialization) }

// Each account has four messages in a row, of which the first to finish makes the others run again.
func TestConflictsThatLetARivalFinishCauseNoTurns(t *testing.T) {
	t.Parallel()
	for name, conflict := range map[string]error{"serialization failure": errSerialization, "optimistic lock": storage.ErrConflict} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const accounts, perAccount = 600, 4
				var versions [accounts]atomic.Int64
				var finished atomic.Int64
				handler := func(ctx context.Context, number string) error {
					n, _ := strconv.Atoi(number)
					if _, err := cap.TxFromContext(ctx); err != nil {
						return err
					}
					version := &versions[n/perAccount]
					read := version.Load()
					testrig.Pause(200*time.Millisecond + time.Duration(n%perAccount)*time.Millisecond)
					if !version.CompareAndSwap(read, read+1) {
						return conflict
					}
					finished.Add(1)
					return nil
				}
				var log testrig.LockedBuffer
				opts := cap.Options{Storage: serializingStore{testrig.NewStore()}, Logger: log.Logger()}
				r := testrig.Running(t, opts, subscribe.To("t", handler, subscribe.Concurrency(32)))
				testrig.PublishNumbers(t, r, "t", accounts*perAccount, 0)
				testrig.Elapse(time.Minute) // in turns, half of the messages would need four minutes
				if finished.Load() != accounts*perAccount || log.Has(conflictWarning) {
					t.Errorf("%d messages have finished, and the log is\n%s", finished.Load(), log.String())
				}
			})
		})
	}
}

func TestQuickConflictsOfSlowHandlersCauseNoTurns(t *testing.T) {
	t.Parallel()
	for _, work := range []time.Duration{500 * time.Millisecond, 4 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			const messages, workers = 400, 20
			var calls [messages]atomic.Int64
			var finished atomic.Int64
			handler := func(_ context.Context, number string) error {
				n, _ := strconv.Atoi(number)
				if n%4 == 0 && calls[n].Add(1) <= 2 {
					return storage.ErrConflict
				}
				testrig.Pause(work)
				finished.Add(1)
				return nil
			}
			var log testrig.LockedBuffer
			r := testrig.Running(t, cap.Options{Logger: log.Logger()}, subscribe.To("t", handler, subscribe.Concurrency(workers)))
			testrig.PublishNumbers(t, r, "t", messages, 0)
			testrig.Elapse(2 * work * messages / workers) // in turns, they would need five times as long as without conflicts
			if finished.Load() != messages || log.Has(conflictWarning) {
				t.Errorf("%d handlers of %v have finished, and the log is\n%s", finished.Load(), work, log.String())
			}
		})
	}
}

// postgresDeadlock is the error of a deadlock's victim on PostgreSQL.
type postgresDeadlock struct{}

func (postgresDeadlock) Error() string    { return "deadlock detected" }
func (postgresDeadlock) SQLState() string { return "40P01" }
func (postgresDeadlock) Unwrap() error    { return storage.ErrConflict }

func TestConflictsThatTurnsCannotEndFreeTheirWorkers(t *testing.T) {
	t.Parallel()
	for name, conflict := range map[string]error{"own conflict": storage.ErrConflict, "deadlock": postgresDeadlock{}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const workers = 16
				j := testrig.NewJournal()
				r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, n string) error {
					if n == "good" {
						return j.Handler(ctx, n)
					}
					testrig.Pause(time.Second)
					return conflict
				}, subscribe.Concurrency(workers)))
				testrig.PublishNumbers(t, r, "t", workers, 0)
				testrig.Elapse(time.Second)
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "good"))
				testrig.Elapse(18 * time.Second)
				j.Is(t)
				testrig.Elapse(30 * time.Second) // with 30 turns for each message, it would wait for eight minutes
				j.Is(t, "good")
			})
		})
	}
}

// The rivals of these messages succeed on other instances, for a minute.
func TestTurnsWithoutASuccessDoNotCostTheLastAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const messages = 16
		j := testrig.NewJournal()
		free := time.Now().Add(time.Minute)
		r := testrig.Running(t, cap.Options{FailedRetryCount: 2}, subscribe.To("t", func(ctx context.Context, n string) error {
			testrig.Pause(time.Second)
			if time.Now().Before(free) {
				return storage.ErrConflict
			}
			return j.Handler(ctx, n)
		}, subscribe.Concurrency(messages)))
		testrig.PublishNumbers(t, r, "t", messages, 0)
		testrig.Elapse(3 * time.Minute)
		if n := len(j.All()); n != messages {
			t.Errorf("%d of %d messages have succeeded", n, messages)
		}
	})
}

// Its rivals may have the turns of other instances. Each pause is random, so the test looks at the longest of many.
func TestTheVictimOfADeadlockPausesInItsTurn(t *testing.T) {
	t.Parallel()
	for conflict, pauses := range map[error]bool{postgresDeadlock{}: true, storage.ErrConflict: false} {
		synctest.Test(t, func(t *testing.T) {
			const messages = 40
			var longest time.Duration
			var conflicted time.Time
			succeeded := make(chan time.Duration)
			handler := conflictingTwice(func(context.Context, string) error {
				if conflicted.IsZero() {
					conflicted = time.Now()
					return conflict
				}
				paused := time.Since(conflicted)
				conflicted = time.Time{}
				succeeded <- paused
				return nil
			})
			r := testrig.Running(t, cap.Options{}, subscribe.To("t", handler, subscribe.Concurrency(1)))
			for n := range messages {
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", strconv.Itoa(n)))
				longest = max(longest, <-succeeded)
				testrig.Elapse(2 * time.Second) // the success no longer counts as progress
			}
			if paused := longest > 2*time.Second; paused != pauses || longest > 11*time.Second {
				t.Errorf("the longest pause after %q was %s", conflict, longest)
			}
		})
	}
}
