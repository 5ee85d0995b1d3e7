package cap_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

const expiredState = "succeeded skipped: the message has expired"

func TestAnExpiredMessageIsSkippedAndBlocksNothing(t *testing.T) {
	t.Parallel()
	for name, sub := range map[string]func(*journal) subscribe.Subscription{
		"held": func(j *journal) subscribe.Subscription {
			return subscribe.To("t", j.handler, subscribe.Ordered(), subscribe.HoldOnFailure())
		},
		"SharedTx": func(j *journal) subscribe.Subscription {
			return subscribe.To("t", j.handler, subscribe.Ordered(), subscribe.SharedTx(8))
		},
		"batch": func(j *journal) subscribe.Subscription {
			return subscribe.ToBatch("t", func(_ context.Context, bodies []string) error {
				for _, body := range bodies {
					j.add(body)
				}
				return nil
			}, subscribe.Ordered())
		},
		"rate": func(j *journal) subscribe.Subscription {
			return subscribe.To("t", j.handler, subscribe.Ordered(), subscribe.RateLimit(2, time.Hour))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j, expired := newJournal(), newJournal()
				r := running(t, cap.Options{
					KeepOnlyIDsFor:          48 * time.Hour,
					HandleTrace:             &subscribe.Trace{Expired: func(_ context.Context, _, topic, _ string) { expired.add(topic) }},
					FailedThresholdCallback: func(context.Context, cap.FailedInfo) { t.Error("the failure callback is called") },
				}, sub(j))
				mustDo(t, r.Pause("test"))
				for i, lifetime := range []time.Duration{time.Second, time.Hour, time.Second, time.Hour} {
					mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", fmt.Sprint(i), cap.WithKey("k"), cap.WithLifetime(lifetime)))
				}
				elapse(time.Second)
				mustDo(t, r.Resume("test"))
				elapse(5 * time.Second)
				j.want(t, "1", "3")
				expired.want(t, "t", "t")
				if states := r.inboxStates("t", "t"); states[expiredState] != 2 {
					t.Errorf("the rows are %v", states)
				}
			})
		})
	}
}

// A message that has waited for a worker is checked for an operator's changes, which can take seconds.
func TestAMessageThatExpiresDuringASlowCheckIsSkipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r := newJournal(), newRig(t, cap.Options{})
		inner := r.store // the bus calls the hook while r is replaced
		store := faultstore.Wrap(inner, faultstore.Hooks{List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
			if len(f.IDs) > 0 {
				pause(time.Second)
			}
			return inner.List(ctx, f, p)
		}})
		r = r.withOneWorker(t, cap.Options{Storage: store, UseStorageLock: true}, subscribe.To("t", func(ctx context.Context, body string) error {
			pause(time.Second)
			return j.handler(ctx, body)
		}))
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "first"))
		elapse(100 * time.Millisecond)
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "late", cap.WithLifetime(1500*time.Millisecond)))
		elapse(10 * time.Second)
		j.want(t, "first")
		if states := r.inboxStates("t", "t"); states[expiredState] != 1 {
			t.Errorf("the rows are %v", states)
		}
	})
}

func TestALifetimeCountsFromTheDueTimeAndIsNotForwarded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{}, subscribe.To("next", j.handler), subscribe.To("t", func(ctx context.Context, m *cap.Message) error {
			return cap.Publish(ctx, nil, "next", "forwarded", cap.WithDelay(time.Minute), cap.WithHeader("cap-expires", m.Headers["cap-expires"]))
		}))
		for _, due := range []cap.PublishOption{cap.WithDelay(time.Minute), cap.WithDueAt(time.Now().Add(time.Minute)), cap.WithDueAt(time.Now().Add(-time.Minute))} {
			mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", 1, due, cap.WithLifetime(5*time.Second)))
		}
		if r.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithLifetime(0)) == nil {
			t.Error("a lifetime of 0 is accepted")
		}
		elapse(3 * time.Minute)
		j.want(t, "forwarded", "forwarded")
	})
}

func TestExpiryEndsTheWaitForARetryAndClosesNoBreaker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		down := func(context.Context, int) error { return subscribe.RetryAfter(time.Hour, errors.New("down")) }
		r := running(t, cap.Options{}, subscribe.To("t", down, subscribe.CircuitBreaker(subscribe.BreakerConfig{Window: 2})))
		for range 10 {
			mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithLifetime(5*time.Second)))
		}
		elapse(time.Minute)
		if states, breaker := r.inboxStates("t", "t"), r.Health(t.Context()).Breakers[0]; states[expiredState] != 10 || breaker.Open.IsZero() {
			t.Errorf("the rows are %v, and the breaker is %+v", states, breaker)
		}
	})
}

func TestAScheduleSkipsTheRunsBehindALongOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		opts := cap.Options{Schedules: []cap.Schedule{{Name: "job", Cron: "* * * * *", TimeZone: "America/New_York", Topic: "job", Lifetime: time.Minute}}}
		sub := subscribe.To("job", func(ctx context.Context, _ struct{}) error {
			at, err := cap.ScheduledLocalTime(ctx)
			if j.add(at.Format("Jan 2 15:04")); at.Minute() == 1 {
				pause(4*time.Minute + 30*time.Second)
			}
			return err
		}, subscribe.GlobalConcurrency(1))
		running(t, opts, sub).again(t, opts, sub).start(t)
		elapse(6*time.Minute + 30*time.Second)
		j.want(t, "Dec 31 19:01", "Dec 31 19:05", "Dec 31 19:06")
	})
}

func TestAMessageThatExpiresBeforeItsHandlerIsCalledIsSkipped(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		j := newJournal()
		r := running(t, cap.Options{}, to(j.handler, subscribe.With(func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
				pause(2 * time.Second)
				return next.Handle(ctx, m)
			})
		})))
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "late", cap.WithKey("k"), cap.WithLifetime(time.Second)))
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "next", cap.WithKey("k")))
		elapse(10 * time.Second)
		j.want(t, "next")
		if states := r.inboxStates("t", "t"); states[expiredState] != 1 {
			t.Errorf("the rows are %v", states)
		}
	})
}

func TestAnExpiredRequestGetsNoReplyEvenAfterAnOperatorsRetryOrReplay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{}, subscribe.To("reply", j.handler), subscribe.Reply("t", func(_ context.Context, body string) (string, error) {
			j.add(body)
			return "reply", subscribe.Reject(errors.New("down"))
		}))
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "request", cap.WithReplyTo("reply"), cap.WithLifetime(time.Second)))
		op, err := r.Operator()
		mustDo(t, err)
		elapse(time.Minute)
		for _, refusal := range []error{nil, operator.ErrExpired} { // the second is a replay
			result, err := op.Requeue(t.Context(), operator.Received, r.row(t, storage.Inbox).ID.String())
			if err != nil || !errors.Is(result.Err(), refusal) {
				t.Fatalf("Requeue returns %+v, %v", result, err)
			}
			elapse(time.Minute)
			j.want(t, "request")
			if states := r.inboxStates("t", "t"); states[expiredState] != 1 {
				t.Errorf("the rows are %v", states)
			}
		}
	})
}

func TestALaterMessageOfASharedTxThatExpiresInItsMiddlewareIsSkipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		slow := subscribe.With(func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
				if string(m.Body) == `"late"` {
					pause(20 * time.Second)
				}
				return next.Handle(ctx, m)
			})
		})
		r := running(t, cap.Options{Concurrency: 1}, subscribe.To("t", j.handler, subscribe.Ordered(), subscribe.SharedTx(4), slow))
		out := func(body string, lifetime time.Duration) cap.Outgoing {
			return cap.Outgoing{Topic: "t", Msg: body, Opts: []cap.PublishOption{cap.WithKey("k"), cap.WithLifetime(lifetime)}}
		}
		mustDo(t, r.Pause(r.Options().DefaultGroupName))
		mustDo(t, r.PublishMany(t.Context(), cap.NoTx, out("first", time.Hour), out("second", time.Hour), out("late", 10*time.Second), out("next", time.Hour)))
		elapse(time.Second)
		mustDo(t, r.Resume(r.Options().DefaultGroupName))
		elapse(time.Minute)
		j.is(t, "first", "second", "next")
		if states := r.inboxStates("t", "t"); states[expiredState] != 1 {
			t.Errorf("the rows are %v", states)
		}
	})
}
