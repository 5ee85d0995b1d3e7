package cap_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// batches adds each batch as one entry.
func (j *journal) batches(_ context.Context, batch []string) error {
	j.add(strings.Join(batch, " "))
	return nil
}

// onCommit adds entries if the inbox transaction commits.
func (j *journal) onCommit(ctx context.Context, entries ...string) error {
	tx, err := storage.TxFromContext(ctx)
	if err != nil {
		return err
	}
	notifier, _ := storage.As[storage.EndNotifier](tx)
	notifier.OnEnd(func(committed bool) {
		for _, entry := range entries {
			if committed {
				j.add(entry)
			}
		}
	})
	return nil
}

func wantEntries(t *testing.T, j *journal, want ...string) {
	t.Helper()
	if got := j.all(); !slices.Equal(got, want) {
		t.Fatalf("got %q, want %q", got, want)
	}
}

// wantAttempts checks the failed attempts of the inbox rows, by body. The others must have succeeded
// without one.
func wantAttempts(t *testing.T, r *rig, failed map[string]int) {
	t.Helper()
	for _, row := range r.store.Records(storage.Inbox) {
		want := failed[strings.Trim(string(row.Body), `"`)]
		if row.Retries != want || !row.Final || want == 0 && row.Status != storage.Succeeded {
			t.Errorf("%s is %s after %d failed attempts, want %d: %s", row.Body, row.Status, row.Retries, want, row.LastError)
		}
	}
}

func TestBatchEndsAtItsSizeOrAfterItsWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{}, subscribe.ToBatch("t", j.batches, subscribe.Batch(3, 10*time.Second)))
		publishNumbers(t, r, "t", 4, 0)
		elapse(time.Second)
		wantEntries(t, j, "0 1 2")
		elapse(8 * time.Second)
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "late"))
		elapse(900 * time.Millisecond)
		wantEntries(t, j, "0 1 2")
		elapse(200 * time.Millisecond)
		wantEntries(t, j, "0 1 2", "3 late")
	})
}

func TestBatchIsBoundedByBytes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sizes := newJournal()
		r := running(t, cap.Options{MaxInFlightBytes: 80_000}, subscribe.ToBatch("t", func(_ context.Context, batch []string) error {
			sizes.add(strconv.Itoa(len(batch)))
			return nil
		}, subscribe.Batch(100, time.Hour)))
		for range 7 {
			mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", strings.Repeat("x", 4000)))
		}
		elapse(time.Second)
		wantEntries(t, sizes, "2", "2", "2")
	})
}

func TestGatheringBatchHoldsUpNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		batches, singles, opts := newJournal(), newJournal(), cap.Options{Concurrency: 1}
		r := running(t, opts, subscribe.ToBatch("t", batches.batches, subscribe.Batch(10, time.Hour)), subscribe.To("u", singles.handler))
		publishNumbers(t, r, "t", 2, 0)
		publishNumbers(t, r, "u", 1, 0)
		elapse(time.Second)
		wantEntries(t, singles, "0")
		mustDo(t, r.Stop(t.Context()))
		r.again(t, opts, subscribe.ToBatch("t", batches.batches)).start(t)
		elapse(2 * time.Second)
		wantEntries(t, batches, "0 1")
	})
}

func TestOneBadMessageOfABatchFailsAlone(t *testing.T) {
	t.Parallel()
	bad := errors.New("bad")
	for name, fail := range map[string]func(ctx context.Context, index int) error{
		"error":   func(context.Context, int) error { return bad },
		"panic":   func(context.Context, int) error { panic(bad) },
		"Goexit":  func(context.Context, int) error { runtime.Goexit(); return nil },
		"timeout": func(ctx context.Context, _ int) error { <-ctx.Done(); return ctx.Err() },
		"named":   func(_ context.Context, i int) error { return fmt.Errorf("wrapped: %w", subscribe.BatchErrors{i: bad}) },
		"joined":  func(context.Context, int) error { return errors.Join(subscribe.BatchErrors{}, bad) },
		"index":   func(context.Context, int) error { return subscribe.BatchErrors{-1: bad} },
		"and all behind it": func(ctx context.Context, i int) error { // as after an aborted transaction
			failed := subscribe.BatchErrors{}
			for ; i < len(subscribe.BatchFromContext(ctx)); i++ {
				failed[i] = bad
			}
			return failed
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
				t.Helper()
				j := newJournal()
				r := running(t, cap.Options{FailedRetryCount: 2, HandlerTimeout: time.Second}, subscribe.ToBatch("t", func(ctx context.Context, batch []string) error {
					mustDo(t, j.onCommit(ctx, batch...))
					if i := slices.Index(batch, "97"); i >= 0 {
						return fail(ctx, i)
					}
					return nil
				}, opts...))
				publishNumbers(t, r, "t", 120, keys)
				elapse(time.Minute)
				wantAttempts(t, r, map[string]int{"97": 2})
				j.add("97")
				wantNumbers(t, j, 120, keys)
			})
		})
	}
}

func TestNamedFailureRepeatsNoOtherMessageWithoutATransaction(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{}, subscribe.ToBatch("t", func(ctx context.Context, batch []string) error {
			return subscribe.BatchErrors{0: j.batches(ctx, batch), 1: subscribe.Reject(nil)}
		}))
		mustDo(t, r.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "t", Msg: "a"}, cap.Outgoing{Topic: "t", Msg: 5},
			cap.Outgoing{Topic: "t", Msg: "b"}, cap.Outgoing{Topic: "t", Msg: "c"}))
		elapse(time.Second)
		wantEntries(t, j, "a b c")
		wantAttempts(t, r, map[string]int{"5": 1, "b": 1})
	})
}

func TestBatchIsRepeatedWholeAfterASnoozeOrAConflict(t *testing.T) {
	t.Parallel()
	for _, first := range []error{subscribe.Snooze(time.Second), storage.ErrConflict} {
		synctest.Test(t, func(t *testing.T) {
			j := newJournal()
			r := running(t, cap.Options{}, subscribe.ToBatch("t", func(ctx context.Context, batch []string) error {
				if mustDo(t, j.batches(ctx, batch)); len(j.all()) == 1 {
					return first
				}
				return nil
			}))
			publishNumbers(t, r, "t", 3, 0)
			elapse(3 * time.Second)
			wantEntries(t, j, "0 1 2", "0 1 2")
			wantAttempts(t, r, nil)
		})
	}
}

func TestBatchCommitWithUnknownResultHasOneEffect(t *testing.T) {
	t.Parallel()
	withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
		t.Helper()
		j, inner := newJournal(), newStore()
		var armed atomic.Bool
		store := faultstore.Wrap(inner, faultstore.Hooks{Commit: func(tx storage.Tx) error {
			if err := tx.Commit(); err != nil || len(j.all()) == 0 || armed.Swap(true) {
				return err
			}
			return errors.New("connection lost")
		}})
		r := running(t, cap.Options{Storage: store}, subscribe.ToBatch("t", func(ctx context.Context, batch []string) error { return j.onCommit(ctx, batch...) }, opts...))
		publishNumbers(t, r, "t", 200, keys)
		elapse(time.Minute)
		wantNumbers(t, j, 200, keys)
	})
}

func TestMiddlewareSeesEachMessageOfABatchAndItsResult(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		observe := func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *transport.Message) error {
				switch m = m.Clone(); string(m.Body) {
				case `"0"`:
					return nil
				case `"1"`:
					m.Body = []byte(`"one"`)
				}
				_ = next.Handle(ctx, m)
				err := next.Handle(ctx, m)
				info, _ := cap.InfoFromContext(ctx)
				j.add(fmt.Sprintf("%s: %v", info.Message.Body, err))
				return err
			})
		}
		r := running(t, cap.Options{Middleware: []subscribe.Middleware{observe}}, subscribe.ToBatch("t", func(ctx context.Context, batch []string) error {
			if _, single := cap.InfoFromContext(ctx); single || string(subscribe.BatchFromContext(ctx)[1].Message.Body) != `"2"` {
				t.Error("the handler's context does not describe its batch")
			}
			return subscribe.BatchErrors{0: j.batches(ctx, batch), 1: subscribe.Reject(nil)}
		}))
		publishNumbers(t, r, "t", 3, 0)
		elapse(time.Second)
		wantEntries(t, j, "one 2", `"2": rejected`, `"1": <nil>`)
		wantAttempts(t, r, map[string]int{"2": 1})
	})
}

func TestBatchHasConsecutiveMessagesOfAKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, release := newJournal(), make(chan struct{})
		var handlers struct {
			Apply subscribe.OnBatch[string] `cap:"t,ordered,batch=4/0s"`
		}
		handlers.Apply = func(ctx context.Context, batch []string) error {
			<-release
			return j.batches(ctx, batch)
		}
		subs, err := subscribe.Tagged(&handlers)
		mustDo(t, err)
		r := running(t, cap.Options{}, subs...)
		publishNumbers(t, r, "t", 1, 1)
		elapse(time.Second)
		publishNumbers(t, r, "t", 7, 1)
		elapse(time.Minute) // they are no longer owned by then
		close(release)
		elapse(time.Second)
		wantEntries(t, j, "0", "0 1 2 3", "4 5 6")
	})
}

func TestInstancesShareTheBacklogOfABatchHandler(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
		t.Helper()
		j := newJournal()
		sub := subscribe.ToBatch("t", func(ctx context.Context, batch []string) error {
			pause(time.Second)
			return j.onCommit(ctx, batch...)
		}, append(opts, subscribe.Batch(10, 0))...)
		r := running(t, cap.Options{}, sub)
		publishNumbers(t, r, "t", 2400, keys)
		elapse(2 * time.Second)
		r.again(t, cap.Options{}, sub).start(t)
		r.again(t, cap.Options{}, sub).start(t)
		elapse(40 * time.Second) // one instance would need 60 s
		wantNumbers(t, j, 2400, keys)
	})
}

func TestBatchSettingsThatCannotWorkAreRefused(t *testing.T) {
	t.Parallel()
	j := newJournal()
	for want, sub := range map[string]subscribe.Subscription{
		"takes one message": subscribe.To("t", j.handler, subscribe.Batch(10, 0)),
		"size 0":            subscribe.ToBatch("t", j.batches, subscribe.Batch(0, 0)),
		"negative":          subscribe.ToBatch("t", j.batches, subscribe.Batch(1, -1)),
		"handler is nil":    subscribe.ToBatch[string]("t", nil),
		"BrokerRetry":       subscribe.ToBatch("t", j.batches, subscribe.BrokerRetry(3, time.Second)),
	} {
		if err := sub.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	plain := faultstore.Wrap(newStore(), faultstore.Hooks{Hide: faultstore.AllOptional})
	if err := newRig(t, cap.Options{Storage: plain}, subscribe.ToBatch("t", j.batches)).Start(t.Context()); err == nil || !strings.Contains(err.Error(), "BatchSettler") {
		t.Errorf("Start returned %v", err)
	}
}

func TestSharedTxCommitsOnceAndRepeatsTheOthersAfterAFailure(t *testing.T) {
	t.Parallel()
	withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
		t.Helper()
		j, replies, commits := newJournal(), newJournal(), atomic.Int64{}
		store := newStore()
		counted := faultstore.Wrap(store, faultstore.Hooks{Commit: func(tx storage.Tx) error { commits.Add(1); return tx.Commit() }})
		r := running(t, cap.Options{Storage: counted, FailedRetryCount: 1, HandlerTimeout: time.Second}, subscribe.To("reply", replies.handler),
			subscribe.Reply("t", func(ctx context.Context, s string) (string, error) {
				mustDo(t, j.onCommit(ctx, s))
				if pause(80 * time.Millisecond); s == "197" { // a full batch times out
					return "", errors.New("bad")
				}
				return s, ctx.Err()
			}, append(opts, subscribe.SharedTx(20))...))
		r.store = store
		msgs := make([]cap.Outgoing, 200)
		for i := range msgs {
			msgs[i] = cap.Outgoing{Topic: "t", Msg: strconv.Itoa(i), Opts: []cap.PublishOption{cap.WithReplyTo("reply"), cap.WithKey(strconv.Itoa(i % max(1, keys)))}}
		}
		mustDo(t, r.PublishMany(t.Context(), cap.NoTx, msgs...))
		elapse(time.Minute)
		wantAttempts(t, r, map[string]int{"197": 1})
		j.add("197")
		if wantNumbers(t, j, 200, keys); len(replies.all()) != 199 || keys > 0 && commits.Load() > 100 {
			t.Errorf("%d replies in %d commits", len(replies.all()), commits.Load())
		}
	})
}

// A tracker's claim, or a timeout, reaches the handler only through the context.
func TestBatchEndsWithTheContextOfAMiddleware(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{}, subscribe.ToBatch("t", func(ctx context.Context, _ []string) error {
			<-ctx.Done()
			j.add(context.Cause(ctx).Error())
			return subscribe.Snooze(time.Hour)
		}, subscribe.With(func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *transport.Message) error {
				ctx, cancel := context.WithTimeoutCause(ctx, time.Second, errors.New("the claim is over"))
				defer cancel()
				return next.Handle(ctx, m)
			})
		})))
		publishNumbers(t, r, "t", 3, 0)
		elapse(2 * time.Second)
		wantEntries(t, j, "the claim is over")
	})
}
