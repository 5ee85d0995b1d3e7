package enginetest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestTimeoutIsADeadlineOfTheHandlersContext(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"plain", "after a slow BEGIN", "batch", "batch with middleware"} {
		synctest.Test(t, func(t *testing.T) {
			j, r := testrig.NewJournal(), backlogOf(t, "m")
			wait := func(ctx context.Context, _ string) error {
				if name != "plain" && name != "batch with middleware" {
					testrig.MustDo(t, j.OnCommit(ctx))
				}
				derived, cancel := context.WithTimeout(ctx, time.Hour)
				defer cancel()
				begun := time.Now()
				deadline, _ := derived.Deadline()
				<-derived.Done()
				j.Add(fmt.Sprint(deadline.Sub(begun), time.Since(begun), ctx.Err(), derived.Err()))
				return subscribe.Reject(ctx.Err())
			}
			limit := subscribe.Timeout(500 * time.Millisecond)
			if name == "batch with middleware" {
				limit = subscribe.With(func(next subscribe.Handler) subscribe.Handler {
					return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
						ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
						defer cancel()
						return next.Handle(ctx, m)
					})
				})
			}
			sub := subscribe.To("t", wait, limit)
			if strings.HasPrefix(name, "batch") {
				sub = subscribe.ToBatch("t", func(ctx context.Context, batch []string) error { return wait(ctx, batch[0]) }, limit)
			}
			withOneWorker(t, r, cap.Options{Storage: faultstore.Wrap(r.Store, faultstore.Hooks{Begin: func(ctx context.Context) (storage.Tx, error) {
				testrig.Pause(3 * time.Second)
				return r.Store.Begin(ctx)
			}})}, sub)
			testrig.Elapse(10 * time.Second)
			wantEntries(t, j, "500ms 500ms context deadline exceeded context deadline exceeded")
		})
	}
}

func TestGivingUpEndsTheContextOfTheRunningHandler(t *testing.T) {
	t.Parallel()
	eachWayToShare(t, func(t *testing.T, to func(func(context.Context, []string) error) subscribe.Subscription) {
		t.Helper()
		j := testrig.NewJournal()
		r := runningOnBacklog(t, cap.Options{}, to(func(ctx context.Context, _ []string) error {
			<-ctx.Done()
			j.Add(context.Cause(ctx).Error())
			return ctx.Err()
		}), "a", "b")
		testrig.Elapse(5 * time.Second)
		act(t, r.MustOperator(t).GiveUp, operator.Received, storage.ID{2}.String())
		testrig.Elapse(10 * time.Second)
		wantEntries(t, j) // the handler still works on a
		act(t, r.MustOperator(t).GiveUp, operator.Received, storage.ID{1}.String())
		testrig.Elapse(3 * time.Second)
		wantEntries(t, j, "an operator has given up or erased the message")
		if h := r.Health(t.Context()); !h.OK {
			t.Error(h.Reasons)
		}
	})
}

func TestCancelCommitsOrRollsBackWithItsTransaction(t *testing.T) {
	t.Parallel()
	for _, inHandler := range []bool{false, true} {
		for _, result := range []error{nil, subscribe.Reject(nil)} {
			synctest.Test(t, func(t *testing.T) {
				j, id := testrig.NewJournal(), cap.NewID()
				var r *testrig.Rig
				cancel := func(ctx context.Context, _ cap.Tx) error {
					_, err := cap.TxFromContext(ctx)
					testrig.MustDo(t, errors.Join(err, r.Cancel(ctx, id)))
					if err := r.Cancel(ctx, id); !errors.Is(err, operator.ErrNotFound) {
						t.Errorf("the second Cancel returned %v", err)
					}
					return result
				}
				r = testrig.Running(t, cap.Options{}, subscribe.To("remind", j.Handler),
					subscribe.To("paid", func(ctx context.Context, _ string) error { return cancel(ctx, nil) }))
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "remind", "m", cap.WithID(id), cap.WithDelay(5*time.Second)))
				if inHandler {
					testrig.PublishNumbers(t, r, "paid", 1, 0)
				} else if err := r.InTx(t.Context(), cancel); !errors.Is(err, result) {
					t.Fatal(err)
				}
				if testrig.Elapse(10 * time.Second); (len(j.All()) == 0) != (result == nil) {
					t.Errorf("in a handler: %t; after the result %v, the reminders are %q", inHandler, result, j.All())
				}
			})
		}
	}
}

// contextLog adds each record whose context is that of a message.
type contextLog struct {
	slog.Handler

	records *testrig.Journal
}

func (contextLog) Enabled(context.Context, slog.Level) bool { return true }

func (l contextLog) Handle(ctx context.Context, r slog.Record) error {
	if info, ok := cap.InfoFromContext(ctx); ok {
		l.records.Add(info.Message.ID + ": " + r.Message)
	}
	return nil
}

func TestFailureIsLoggedWithTheContextOfItsMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		runningOnBacklog(t, cap.Options{Logger: slog.New(contextLog{slog.DiscardHandler, j}), FailedRetryCount: 2},
			subscribe.To("t", func(context.Context, string) error { return testrig.ErrInjected }), "m")
		testrig.Elapse(3 * time.Second)
		wantEntries(t, j, "m: message not handled, trying again", "m: handler failed permanently")
	})
}
