package consumer_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// schedule lets a message fail and returns the waits between its runs, to the
// second.
func schedule(t *testing.T, change func(*testrig.Config), last time.Duration, how func(run int) error, opts ...subscribe.Option) (waits []time.Duration, rec *storage.Record) {
	t.Helper()
	var at []time.Time
	r := testrig.Running(t, change, subscribe.To("t", func(context.Context, string) error {
		at = append(at, time.Now())
		return how(len(at))
	}, opts...))
	r.Send("t", "1", `"m"`)
	testrig.Elapse(last)
	for i := 1; i < len(at); i++ {
		waits = append(waits, at[i].Sub(at[i-1]).Truncate(time.Second))
	}
	if len(at) == 0 {
		t.Fatal("the handler did not run")
	}
	return waits, r.Record()
}

func no(int) error { return errors.New("no") }

func TestWhenAFailedMessageIsTriedAgain(t *testing.T) {
	t.Parallel()
	type waits = []time.Duration
	const m, s = time.Minute, time.Second
	linear := func(attempt int) time.Duration { return time.Duration(attempt) * 10 * time.Second }
	for name, c := range map[string]struct {
		change func(*testrig.Config)
		how    func(int) error
		opts   []subscribe.Option
		want   waits
	}{
		"three at once, then the interval": {
			func(c *testrig.Config) { c.Policy.Count = 5 }, no, nil, waits{0, 0, m, m},
		},
		"none at once": {
			func(c *testrig.Config) { c.Policy.Count, c.Policy.Immediate = 3, 0 }, no, nil, waits{m, m},
		},
		"one attempt is no retry": {
			func(c *testrig.Config) { c.Policy.Count = 1 }, no, nil, nil,
		},
		"backoff, the first ones too": {
			func(c *testrig.Config) { c.Policy.Count, c.Policy.Backoff = 4, linear }, no, nil, waits{10 * s, 20 * s, 30 * s},
		},
		"the subscription's count": {nil, no, []subscribe.Option{subscribe.FailedRetryCount(2)}, waits{0}},
		"the subscription's interval": {
			func(c *testrig.Config) { c.Policy.Count = 5 }, no,
			[]subscribe.Option{subscribe.FailedRetryInterval(5 * s)},
			waits{0, 0, 5 * s, 5 * s},
		},
		"the subscription's backoff": {
			nil, no, []subscribe.Option{subscribe.RetryBackoff(linear), subscribe.FailedRetryCount(3)}, waits{10 * s, 20 * s},
		},
		"the subscription's interval before the bus's backoff": {
			func(c *testrig.Config) { c.Policy.Count, c.Policy.Backoff = 4, linear }, no,
			[]subscribe.Option{subscribe.FailedRetryInterval(5 * s)},
			waits{0, 0, 5 * s},
		},
		"a backoff that overflows is the interval, not none": {
			nil, no, []subscribe.Option{subscribe.RetryBackoff(func(attempt int) time.Duration { return min(time.Duration(1)<<(62+attempt), time.Hour) }), subscribe.FailedRetryCount(2)}, waits{m},
		},
		"RetryAfter counts": {
			func(c *testrig.Config) { c.Policy.Count = 3 },
			func(int) error { return subscribe.RetryAfter(7*s, errors.New("no")) }, nil,
			waits{7 * s, 7 * s},
		},
		"RetryAfter, wrapped": {
			func(c *testrig.Config) { c.Policy.Count = 2 },
			func(int) error { return fmt.Errorf("x: %w", subscribe.RetryAfter(7*s, nil)) }, nil,
			waits{7 * s},
		},
		"Snooze does not count": {
			func(c *testrig.Config) { c.Policy.Count = 2 },
			func(run int) error {
				if run <= 5 {
					return subscribe.Snooze(30 * s)
				}
				return errors.New("no")
			}, nil,
			waits{30 * s, 30 * s, 30 * s, 30 * s, 30 * s, 0},
		},
		"Reject is final": {nil, func(run int) error {
			if run == 2 {
				return errors.Join(errors.New("and"), subscribe.Reject(errors.New("never")))
			}
			return errors.New("no")
		}, nil, waits{0}},
		"a panic counts": {
			func(c *testrig.Config) { c.Policy.Count = 4 }, func(int) error { panic("no") }, nil, waits{0, 0, m},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				got, rec := schedule(t, c.change, 10*time.Minute, c.how, c.opts...)
				if !slices.Equal(got, c.want) {
					t.Errorf("waits %v, want %v", got, c.want)
				}
				if !rec.Final || rec.Status != storage.Failed {
					t.Errorf("the row is %v, final %t, want failed permanently", rec.Status, rec.Final)
				}
			})
		})
	}
}

// Three attempts at an interval are all made at once where the first three are:
// the message would have failed permanently within milliseconds.
func TestUnusedRetryIntervalIsLogged(t *testing.T) {
	t.Parallel()
	every := subscribe.FailedRetryInterval(time.Minute)
	linear := subscribe.RetryBackoff(func(int) time.Duration { return time.Minute })
	for name, c := range map[string]struct {
		immediate, count int
		opts             []subscribe.Option
		logged           bool
	}{
		"three":                {2, 50, []subscribe.Option{subscribe.FailedRetryCount(3), every}, true},
		"three of the bus":     {2, 3, []subscribe.Option{every}, true},
		"four":                 {2, 50, []subscribe.Option{subscribe.FailedRetryCount(4), every}, false},
		"none at once":         {0, 50, []subscribe.Option{subscribe.FailedRetryCount(3), every}, false},
		"no retry":             {2, 50, []subscribe.Option{subscribe.FailedRetryCount(1), every}, false},
		"a backoff":            {2, 50, []subscribe.Option{subscribe.FailedRetryCount(3), every, linear}, false},
		"the bus's is its own": {2, 3, nil, false},
	} {
		cfg := testrig.New(t, testrig.Shared{}, nil).Config
		cfg.Policy.Count, cfg.Policy.Immediate = c.count, c.immediate
		cfg.Subscriptions = []subscribe.Subscription{subscribe.To("t", testrig.Nothing, c.opts...)}
		var log bytes.Buffer
		cfg.Log = &ratelog.Logger{Log: slog.New(slog.NewTextHandler(&log, nil))}
		_, err := testrig.Build(cfg)
		if err != nil {
			t.Fatal(err)
		}
		if logged := strings.Contains(log.String(), "never applies"); logged != c.logged {
			t.Errorf("%s: logged: %t, want %t: %s", name, logged, c.logged, &log)
		}
	}
}

func TestAMessageThatSucceedsAtLastHasSucceeded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		waits, rec := schedule(t, nil, 10*time.Minute, func(run int) error {
			if run < 5 {
				return errors.New("no")
			}
			return nil
		})
		if len(waits) != 4 || rec.Status != storage.Succeeded || !rec.Final || rec.Retries != 4 {
			t.Errorf("waits %v; row %v, %d failed attempts", waits, rec.Status, rec.Retries)
		}
	})
}

func TestTimeoutEndsTheContextOfARun(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		opts []subscribe.Option
		want time.Duration
	}{
		"of the options":      {nil, time.Minute},
		"of the subscription": {[]subscribe.Option{subscribe.Timeout(5 * time.Second)}, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var took time.Duration
				var cause error
				r := testrig.Running(t, func(c *testrig.Config) { c.Timeout, c.Policy.Count = time.Minute, 1 },
					subscribe.To("t", func(ctx context.Context, _ string) error {
						begun := time.Now()
						<-ctx.Done()
						took, cause = time.Since(begun), context.Cause(ctx)
						return ctx.Err()
					}, c.opts...))
				r.Send("t", "1", `"m"`)
				testrig.Elapse(10 * time.Minute)
				if took != c.want || !errors.Is(cause, context.DeadlineExceeded) {
					t.Errorf("the context ended after %s with %v, want %s and a deadline", took, cause, c.want)
				}
				if rec := r.Record(); rec.Retries != 1 || !strings.Contains(rec.LastError, "longer than "+c.want.String()) {
					t.Errorf("row: %d attempts, %q, want one that says which limit it was", rec.Retries, rec.LastError)
				}
			})
		})
	}
}

func TestASlowHandlerThatSucceedsHasSucceeded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runs := 0
		r := testrig.Running(t, nil, subscribe.To("t", func(context.Context, string) error {
			runs++
			testrig.Pause(5 * time.Minute) // its lease is renewed all the while
			return nil
		}, subscribe.Timeout(time.Minute)))
		r.Send("t", "1", `"m"`)
		testrig.Elapse(10 * time.Minute)
		if rec := r.Record(); runs != 1 || rec.Status != storage.Succeeded {
			t.Errorf("%d runs, row %v", runs, rec.Status)
		}
	})
}

func TestAShutdownIsNoAttempt(t *testing.T) {
	t.Parallel()
	for name, how := range map[string]func(ctx context.Context) error{
		"ctx.Err":       func(ctx context.Context) error { return ctx.Err() },
		"another error": func(context.Context) error { return errors.New("driver: bad connection") },
		"Reject":        func(ctx context.Context) error { return subscribe.Reject(ctx.Err()) },
		"panic":         func(context.Context) error { panic("cut") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var cause error
				r := testrig.New(t, testrig.Shared{}, func(c *testrig.Config) { c.Policy.Count = 1 }, subscribe.To("t", func(ctx context.Context, _ string) error {
					<-ctx.Done()
					cause = context.Cause(ctx)
					return how(ctx)
				}))
				stop := r.StartUntil()
				r.Send("t", "1", `"m"`)
				testrig.Elapse(time.Second)
				stop()
				if rec := r.Record(); rec.Final || rec.Retries != 0 || rec.Takeovers != 0 || len(r.Callbacks()) > 0 || !errors.Is(cause, testrig.ErrStopping) {
					t.Errorf("row: final %t, %d attempts, %d takeovers; %d callbacks; cause %v", rec.Final, rec.Retries, rec.Takeovers, len(r.Callbacks()), cause)
				}
				var done testrig.Tally
				testrig.New(t, testrig.Shared{Store: r.Store, Queue: r.Queue}, nil, subscribe.To("t", done.Handler(""))).Start()
				testrig.Elapse(time.Second)
				if done.Of("m") != 1 {
					t.Error("the next instance did not handle the message")
				}
			})
		})
	}
}

// A message whose process has died is suspected until it has an outcome. Snooze
// is one: it clears the message of it, and counts nothing.
func TestSnoozeClearsARowOfADeadInstance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var runs, before atomic.Int32
		var r *testrig.Rig
		r = testrig.New(t, testrig.Shared{}, nil, subscribe.To("t", func(context.Context, string) error {
			if runs.Add(1) == 1 {
				before.Store(int32(r.Record().Takeovers)) //nolint:gosec // 5 at most
				return subscribe.Snooze(time.Minute)
			}
			return nil
		}))
		dead, err := r.Store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: 15 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		rec := &storage.Record{ID: ids.New(), Version: "v1", Group: "test", Subscriber: "t", Topic: "t", MessageID: "1", Body: []byte(`"m"`)}
		if _, err := dead.Accept(t.Context(), rec); err != nil { // and it is never heard of again
			t.Fatal(err)
		}
		r.Start()
		testrig.Elapse(30 * time.Second)
		if got := r.Record(); runs.Load() != 1 || before.Load() < 1 || got.Takeovers != 0 || got.Retries != 0 || got.Final || got.Status != storage.Scheduled {
			t.Errorf("after Snooze: %d runs, takeovers %d then %d, %d failed attempts, %v", runs.Load(), before.Load(), got.Takeovers, got.Retries, got.Status)
		}
		testrig.Elapse(time.Minute)
		if got := r.Record(); runs.Load() != 2 || got.Status != storage.Succeeded || got.Retries != 0 {
			t.Errorf("at last: %d runs, %v, %d failed attempts", runs.Load(), got.Status, got.Retries)
		}
	})
}
