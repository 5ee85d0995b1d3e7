package enginetest

import (
	"context"
	"errors"
	"fmt"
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

const expiredState = "succeeded skipped: the message has expired"

func TestAnExpiredMessageIsSkippedAndBlocksNothing(t *testing.T) {
	t.Parallel()
	for name, sub := range map[string]func(*testrig.Journal) subscribe.Subscription{
		"held": func(j *testrig.Journal) subscribe.Subscription {
			return subscribe.To("t", j.Handler, subscribe.Ordered(), subscribe.HoldOnFailure())
		},
		"SharedTx": func(j *testrig.Journal) subscribe.Subscription {
			return subscribe.To("t", j.Handler, subscribe.Ordered(), subscribe.SharedTx(8))
		},
		"batch": func(j *testrig.Journal) subscribe.Subscription {
			return subscribe.ToBatch("t", func(_ context.Context, bodies []string) error {
				for _, body := range bodies {
					j.Add(body)
				}
				return nil
			}, subscribe.Ordered())
		},
		"rate": func(j *testrig.Journal) subscribe.Subscription {
			return subscribe.To("t", j.Handler, subscribe.Ordered(), subscribe.RateLimit(2, time.Hour))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j, expired := testrig.NewJournal(), testrig.NewJournal()
				r := testrig.Running(t, cap.Options{
					KeepOnlyIDsFor:          48 * time.Hour,
					HandleTrace:             &subscribe.Trace{Expired: func(_ context.Context, _, topic, _ string) { expired.Add(topic) }},
					FailedThresholdCallback: func(context.Context, cap.FailedInfo) { t.Error("the failure callback is called") },
				}, sub(j))
				testrig.MustDo(t, r.Pause("test"))
				for i, lifetime := range []time.Duration{time.Second, time.Hour, time.Second, time.Hour} {
					testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", fmt.Sprint(i), cap.WithKey("k"), cap.WithLifetime(lifetime)))
				}
				testrig.Elapse(time.Second)
				testrig.MustDo(t, r.Resume("test"))
				testrig.Elapse(5 * time.Second)
				j.Want(t, "1", "3")
				expired.Want(t, "t", "t")
				if states := inboxStates(r, "t", "t"); states[expiredState] != 2 {
					t.Errorf("the rows are %v", states)
				}
			})
		})
	}
}

// A message that has waited in memory is checked for an operator's changes, which can take seconds.
func TestAMessageThatExpiresDuringASlowCheckIsSkipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r := testrig.NewJournal(), testrig.New(t, cap.Options{})
		inner := r.Store // the bus calls the hook while r is replaced
		store := faultstore.Wrap(inner, faultstore.Hooks{List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
			if len(f.IDs) > 0 {
				testrig.Pause(time.Second)
			}
			return inner.List(ctx, f, p)
		}})
		r = withOneWorker(t, r, cap.Options{Storage: store}, subscribe.ToBatch("t", j.Batches, subscribe.Batch(10, time.Second)))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "first"))
		testrig.Elapse(100 * time.Millisecond)
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "late", cap.WithLifetime(1500*time.Millisecond)))
		testrig.Elapse(10 * time.Second)
		j.Want(t, "first")
		if states := inboxStates(r, "t", "t"); states[expiredState] != 1 {
			t.Errorf("the rows are %v", states)
		}
	})
}

func TestALifetimeCountsFromTheDueTimeAndIsNotForwarded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("next", j.Handler), subscribe.To("t", func(ctx context.Context, m *cap.Message) error {
			return cap.Publish(ctx, nil, "next", "forwarded", cap.WithDelay(time.Minute), cap.WithHeader("cap-expires", m.Headers["cap-expires"]))
		}))
		for _, due := range []cap.PublishOption{cap.WithDelay(time.Minute), cap.WithDueAt(time.Now().Add(time.Minute)), cap.WithDueAt(time.Now().Add(-time.Minute))} {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", 1, due, cap.WithLifetime(5*time.Second)))
		}
		if r.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithLifetime(0)) == nil {
			t.Error("a lifetime of 0 is accepted")
		}
		testrig.Elapse(3 * time.Minute)
		j.Want(t, "forwarded", "forwarded")
	})
}

func TestExpiryEndsTheWaitForARetryAndClosesNoBreaker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		down := func(context.Context, int) error { return subscribe.RetryAfter(time.Hour, errors.New("down")) }
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", down, subscribe.CircuitBreaker(subscribe.BreakerConfig{Window: 2})))
		for range 10 {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithLifetime(5*time.Second)))
		}
		testrig.Elapse(time.Minute)
		if states, breaker := inboxStates(r, "t", "t"), r.Health(t.Context()).Breakers[0]; states[expiredState] != 10 || breaker.Open.IsZero() {
			t.Errorf("the rows are %v, and the breaker is %+v", states, breaker)
		}
	})
}

func TestAScheduleSkipsTheRunsBehindALongOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		opts := cap.Options{Schedules: []cap.Schedule{{Name: "job", Cron: "* * * * *", TimeZone: "America/New_York", Topic: "job", Lifetime: time.Minute}}}
		sub := subscribe.To("job", func(ctx context.Context, _ struct{}) error {
			at, err := cap.ScheduledLocalTime(ctx)
			if j.Add(at.Format("Jan 2 15:04")); at.Minute() == 1 {
				testrig.Pause(4*time.Minute + 30*time.Second)
			}
			return err
		}, subscribe.GlobalConcurrency(1))
		testrig.Running(t, opts, sub).Again(t, opts, sub).Started(t)
		testrig.Elapse(6*time.Minute + 30*time.Second)
		j.Want(t, "Dec 31 19:01", "Dec 31 19:05", "Dec 31 19:06")
	})
}

func TestAMessageThatExpiresBeforeItsHandlerIsCalledIsSkipped(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, to(j.Handler, subscribe.With(func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
				testrig.Pause(2 * time.Second)
				return next.Handle(ctx, m)
			})
		})))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "late", cap.WithKey("k"), cap.WithLifetime(time.Second)))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "next", cap.WithKey("k")))
		testrig.Elapse(10 * time.Second)
		j.Want(t, "next")
		if states := inboxStates(r, "t", "t"); states[expiredState] != 1 {
			t.Errorf("the rows are %v", states)
		}
	})
}

func TestAnExpiredRequestGetsNoReplyEvenAfterAnOperatorsRetryOrReplay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("reply", j.Handler), subscribe.Reply("t", func(_ context.Context, body string) (string, error) {
			j.Add(body)
			return "reply", subscribe.Reject(errors.New("down"))
		}))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "request", cap.WithReplyTo("reply"), cap.WithLifetime(time.Second)))
		op, err := r.Operator()
		testrig.MustDo(t, err)
		testrig.Elapse(time.Minute)
		for _, refusal := range []error{nil, operator.ErrExpired} { // the second is a replay
			result, err := op.Requeue(t.Context(), operator.Received, r.Row(t, storage.Inbox).ID.String())
			if err != nil || !errors.Is(result.Err(), refusal) {
				t.Fatalf("Requeue returns %+v, %v", result, err)
			}
			testrig.Elapse(time.Minute)
			j.Want(t, "request")
			if states := inboxStates(r, "t", "t"); states[expiredState] != 1 {
				t.Errorf("the rows are %v", states)
			}
		}
	})
}

func TestALaterMessageOfASharedTxThatExpiresInItsMiddlewareIsSkipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		slow := subscribe.With(func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
				if string(m.Body) == `"late"` {
					testrig.Pause(20 * time.Second)
				}
				return next.Handle(ctx, m)
			})
		})
		r := testrig.Running(t, cap.Options{Concurrency: 1}, subscribe.To("t", j.Handler, subscribe.Ordered(), subscribe.SharedTx(4), slow))
		out := func(body string, lifetime time.Duration) cap.Outgoing {
			return cap.Outgoing{Topic: "t", Msg: body, Opts: []cap.PublishOption{cap.WithKey("k"), cap.WithLifetime(lifetime)}}
		}
		testrig.MustDo(t, r.Pause(r.Options().DefaultGroupName))
		testrig.MustDo(t, r.PublishMany(t.Context(), cap.NoTx, out("first", time.Hour), out("second", time.Hour), out("late", 10*time.Second), out("next", time.Hour)))
		testrig.Elapse(time.Second)
		testrig.MustDo(t, r.Resume(r.Options().DefaultGroupName))
		testrig.Elapse(time.Minute)
		j.Is(t, "first", "second", "next")
		if states := inboxStates(r, "t", "t"); states[expiredState] != 1 {
			t.Errorf("the rows are %v", states)
		}
	})
}
