package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// write puts a row into the outbox in the inbox transaction: it stands for any
// effect of a handler.
func write(ctx context.Context, t *testing.T) {
	t.Helper()
	tx, err := storage.TxFromContext(ctx)
	if err != nil {
		t.Errorf("TxFromContext: %v", err)
		return
	}
	if err := tx.Append(ctx, &storage.Record{ID: ids.New(), Version: "v1", Topic: "effect"}); err != nil {
		t.Errorf("Append: %v", err)
	}
}

func effects(r *testrig.Rig) int { return len(r.Store.Records(storage.Outbox)) }

func TestEffectAndSuccessAreAtomic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runs := 0
		r := testrig.Running(t, nil, subscribe.To("t", func(ctx context.Context, _ string) error {
			runs++
			write(ctx, t)
			switch runs {
			case 1:
				return errors.New("no")
			case 2:
				panic("no")
			case 3:
				return subscribe.Snooze(time.Second)
			case 4:
				return subscribe.RetryAfter(time.Second, errors.New("no"))
			}
			return nil
		}))
		r.Send("t", "1", `"m"`)
		testrig.Elapse(time.Minute)
		if rec := r.Record(); runs != 5 || effects(r) != 1 || rec.Status != storage.Succeeded || rec.Retries != 3 {
			t.Errorf("%d runs, %d effects, row %v with %d failed attempts", runs, effects(r), rec.Status, rec.Retries)
		}
	})
}

// The transaction ends with the context of the run.
func TestEffectAfterTimeoutIsRolledBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runs := 0
		r := testrig.Running(t, nil, subscribe.To("t", func(ctx context.Context, _ string) error {
			if runs++; runs > 1 {
				return nil
			}
			write(ctx, t)
			testrig.Pause(2 * time.Minute) // and pays no heed
			return nil
		}, subscribe.Timeout(time.Minute)))
		r.Send("t", "1", `"m"`)
		testrig.Elapse(10 * time.Minute)
		if rec := r.Record(); runs != 2 || effects(r) != 0 || rec.Status != storage.Succeeded || rec.Retries != 1 || !strings.Contains(rec.LastError, "commit of the handler's transaction") {
			t.Errorf("%d runs, %d effects, row %v with %d failed attempts, %q", runs, effects(r), rec.Status, rec.Retries, rec.LastError)
		}
	})
}

func TestACommitWhoseOutcomeIsUnknownHasItsEffectOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runs, commits := 0, 0
		r := testrig.New(t, testrig.Shared{}, withHooks(faultstore.Hooks{Commit: func(tx storage.Tx) error {
			switch commits++; commits {
			case 1:
				return errors.Join(errLost, tx.Rollback())
			case 2: // it takes effect, but the reply is lost
				return errors.Join(errLost, tx.Commit())
			}
			return tx.Commit()
		}}), subscribe.To("t", func(ctx context.Context, _ string) error {
			runs++
			write(ctx, t)
			return nil
		})).Start()
		r.Send("t", "1", `"m"`)
		testrig.Elapse(10 * time.Minute)
		if rec := r.Record(); runs != 2 || effects(r) != 1 || rec.Status != storage.Succeeded || rec.Retries != 1 {
			t.Errorf("%d runs, %d effects, row %v with %d failed attempts, want 2 runs and 1 effect", runs, effects(r), rec.Status, rec.Retries)
		}
		if n := r.Consumer.InFlight().Len(); n != 0 {
			t.Errorf("%d rows still in flight", n)
		}
	})
}

// TestATransactionThatCannotBeginCostsNoAttempt: it is the database's business.
func TestATransactionThatCannotBeginCostsNoAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var got error
		var begins outage
		begins.on.Store(true)
		r := testrig.New(t, testrig.Shared{}, func(c *testrig.Config) {
			c.Storage, c.Policy.Count = begins.wrap(c.Storage, errLost, "Begin"), 1
		}, subscribe.To("t", func(ctx context.Context, _ string) error {
			_, got = storage.TxFromContext(ctx)
			return got
		})).Start()
		r.Send("t", "1", `"m"`)
		testrig.Elapse(time.Minute)
		if rec := r.Record(); !errors.Is(got, errLost) || rec.Retries != 0 || rec.Final {
			t.Errorf("TxFromContext: %v; row with %d failed attempts, %q", got, rec.Retries, rec.LastError)
		}
		begins.on.Store(false)
		testrig.Elapse(10 * time.Second)
		if rec := r.Record(); rec.Status != storage.Succeeded || rec.Retries != 0 {
			t.Errorf("row %v with %d failed attempts, want success", rec.Status, rec.Retries)
		}
	})
}

// TestAskingForTheTransactionTooLateIsAFailedAttempt: it would not begin the
// next time either.
func TestAskingForTheTransactionTooLateIsAFailedAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runs := 0
		r := testrig.Running(t, nil, subscribe.To("t", func(ctx context.Context, _ string) error {
			runs++
			testrig.Pause(2 * time.Minute) // and pays no heed
			_, err := storage.TxFromContext(ctx)
			return err
		}, subscribe.Timeout(time.Minute), subscribe.FailedRetryCount(3)))
		r.Send("t", "1", `"m"`)
		testrig.Elapse(time.Hour)
		if rec := r.Record(); runs != 3 || !rec.Final || rec.Retries != 3 || !strings.Contains(rec.LastError, "took longer than 1m0s") {
			t.Errorf("%d runs, %d failed attempts, %q", runs, rec.Retries, rec.LastError)
		}
	})
}

// txLimitedStore is a storage.TxLimiter, which memstore is not.
type txLimitedStore struct {
	*memstore.Store

	limit int
}

func (s txLimitedStore) MaxTx() int { return s.limit }

// TestALongTransactionBesideOthersIsNoFault: no other transaction waits for it.
func TestALongTransactionBesideOthersIsNoFault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := txLimitedStore{memstore.New(memstore.Config{}), 2}
		r := testrig.New(t, testrig.Shared{Store: store.Store}, func(c *testrig.Config) { c.Storage, c.TxHold = store, time.Second }, subscribe.To("t", func(ctx context.Context, _ string) error {
			write(ctx, t)
			testrig.Pause(time.Minute)
			return nil
		})).Start()
		r.Send("t", "1", `"m"`)
		testrig.Elapse(2 * time.Minute)
		if rec := r.Record(); rec.Status != storage.Succeeded || rec.Retries != 0 || effects(r) != 1 {
			t.Errorf("row %v with %d failed attempts, %d effects, %q", rec.Status, rec.Retries, effects(r), rec.LastError)
		}
	})
}

// TestTheWaitForATransactionTakesNoTimeOfTheHandler: with a time-out shorter than
// the queue for the transaction, messages were put off forever.
func TestTheWaitForATransactionTakesNoTimeOfTheHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := txLimitedStore{memstore.New(memstore.Config{}), 1}
		runs := 0
		r := testrig.New(t, testrig.Shared{Store: store.Store}, func(c *testrig.Config) { c.Storage, c.Policy.Count = store, 1 }, subscribe.To("t", func(ctx context.Context, _ string) error {
			if _, err := storage.TxFromContext(ctx); err != nil {
				return err
			}
			runs++
			testrig.Pause(900 * time.Millisecond)
			return nil
		}, subscribe.Timeout(time.Second))).Start()
		for i := range 4 {
			r.Send("t", fmt.Sprint(i), `"m"`)
		}
		testrig.Elapse(3650 * time.Millisecond)
		for _, rec := range r.Records() {
			if rec.Status != storage.Succeeded || rec.Retries != 0 || runs != 4 {
				t.Errorf("row %v with %d failed attempts after %d runs, %q", rec.Status, rec.Retries, runs, rec.LastError)
			}
		}
	})
}

// TestTheHandlersOwnTimeGoesOn after the transaction has begun.
func TestTheHandlersOwnTimeGoesOn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var took time.Duration
		r := testrig.Running(t, func(c *testrig.Config) { c.Policy.Count = 1 }, subscribe.To("t", func(ctx context.Context, _ string) error {
			begun := time.Now()
			testrig.Pause(600 * time.Millisecond)
			write(ctx, t)
			<-ctx.Done()
			took = time.Since(begun)
			return ctx.Err()
		}, subscribe.Timeout(time.Second)))
		r.Send("t", "1", `"m"`)
		testrig.Elapse(time.Minute)
		if rec := r.Record(); took != time.Second || !rec.Final || !strings.Contains(rec.LastError, "took longer than 1s") {
			t.Errorf("the context ended after %s; %q", took, rec.LastError)
		}
	})
}

func TestErrorNamesTheTimeoutThatEndedTheTransaction(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		writes   bool
		duration time.Duration
		want     string
	}{
		"after the timeout":     {true, 2 * time.Second, "bad connection (handler took longer than 1s: context deadline exceeded)"},
		"before the timeout":    {true, time.Millisecond, "bad connection"},
		"without a transaction": {false, 2 * time.Second, "bad connection"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := testrig.Running(t, func(c *testrig.Config) { c.Policy.Count = 1 }, subscribe.To("t", func(ctx context.Context, _ string) error {
					if c.writes {
						write(ctx, t)
					}
					testrig.Pause(c.duration)
					return errors.New("bad connection")
				}, subscribe.Timeout(time.Second)))
				r.Send("t", "1", `"m"`)
				testrig.Elapse(time.Minute)
				if got := r.Record().LastError; got != c.want {
					t.Errorf("the stored error is %q, want %q", got, c.want)
				}
			})
		})
	}
}

// TestSelfBlockingHandlerEventuallyFails: one that holds, on SQLite, a transaction of
// its own ran again every second forever, and no failure was reported.
func TestSelfBlockingHandlerEventuallyFails(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		maxTx   int
		free    int32 // the first Begin that is not blocked
		final   bool
		retries int
	}{
		"always":           {1, 1000, true, 3},
		"once, by another": {1, 2, false, 0},
		"in a full pool":   {8, 20, false, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var tries atomic.Int32
				blockBegin := func(ctx context.Context, call faultstore.Call) error {
					if call.Method != "Begin" || tries.Add(1) >= c.free {
						return nil
					}
					<-ctx.Done()
					return ctx.Err()
				}
				r := testrig.New(t, testrig.Shared{}, func(cfg *testrig.Config) {
					cfg.Storage = withMaxTx{faultstore.Wrap(cfg.Storage, faultstore.Hooks{Before: blockBegin}), c.maxTx}
					cfg.Policy.Count = 3
				}, subscribe.To("t", func(ctx context.Context, _ string) error {
					_, err := storage.TxFromContext(ctx)
					return err
				})).Start()
				r.Send("t", "1", `"m"`)
				testrig.Elapse(10 * time.Minute)
				rec := r.Record()
				if failed := rec.Status == storage.Failed; failed != c.final || rec.Retries != c.retries || len(r.Callbacks()) > 0 != c.final {
					t.Errorf("row %v with %d failed attempts, %d callbacks, %q", rec.Status, rec.Retries, len(r.Callbacks()), rec.LastError)
				}
			})
		})
	}
}

// withMaxTx is a storage.TxLimiter.
type withMaxTx struct {
	storage.Storage

	n int
}

func (s withMaxTx) MaxTx() int              { return s.n }
func (s withMaxTx) Unwrap() storage.Storage { return s.Storage }

// hangFirstTx returns a storage whose first transaction blocks until its context ends, either
// when it begins or when it ends.
func hangFirstTx(s storage.Storage, atBegin bool) storage.Storage {
	var first storage.Tx
	var ended <-chan struct{} // the context of the first transaction
	return faultstore.Wrap(s, faultstore.Hooks{
		Begin: func(ctx context.Context) (_ storage.Tx, err error) {
			if ended != nil {
				return s.Begin(ctx)
			}
			if ended = ctx.Done(); atBegin {
				<-ended
				return nil, ctx.Err()
			}
			first, err = s.Begin(ctx)
			return first, err
		},
		Commit: func(tx storage.Tx) error {
			if tx != first {
				return tx.Commit()
			}
			<-ended
			return errors.Join(errLost, tx.Rollback())
		},
		Rollback: func(tx storage.Tx) error {
			if tx == first {
				<-ended
			}
			return tx.Rollback()
		},
	})
}

// TestHangingTransactionTimesOut: it occupies the worker for 10 s, not for
// ever, although the handler has any time.
func TestHangingTransactionTimesOut(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end     error // of the handler
		retries int
		says    string
	}{
		"begin":    {nil, 0, ""}, // no attempt of the handler
		"commit":   {nil, 1, "the end of the inbox transaction took longer than 10s"},
		"rollback": {errors.New("no"), 1, "no"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var runs atomic.Int32
				r := testrig.New(t, testrig.Shared{}, func(cfg *testrig.Config) {
					cfg.Storage, cfg.Concurrency, cfg.Policy.Interval = hangFirstTx(cfg.Storage, name == "begin"), 1, time.Second
				}, subscribe.To("t", func(ctx context.Context, _ string) error {
					first := runs.Add(1) == 1
					if _, err := storage.TxFromContext(ctx); err != nil {
						return err
					}
					write(ctx, t)
					if !first {
						return nil
					}
					return c.end
				})).Start()
				r.Send("t", "1", `"m"`)
				testrig.Elapse(8 * time.Second)
				if n := runs.Load(); n != 1 {
					t.Errorf("%d runs while the first has not ended", n)
				}
				testrig.Elapse(6 * time.Second)
				rec := r.Record()
				if runs.Load() != 2 || effects(r) != 1 || rec.Status != storage.Succeeded || rec.Retries != c.retries {
					t.Errorf("%d runs, %d effects, row %v with %d failed attempts", runs.Load(), effects(r), rec.Status, rec.Retries)
				}
				if !strings.Contains(rec.LastError, c.says) {
					t.Errorf("the row says %q", rec.LastError)
				}
			})
		})
	}
}
