package enginetest

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
)

func TestWaitingMessagesDoNotKeepOutTheOneTheyWaitFor(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	snooze := subscribe.Snooze(200 * time.Millisecond)
	for name, c := range map[string]struct {
		keys, maxBytes int
		result         error
		restart        bool
	}{
		"snooze":                {keys: 40, result: snooze},
		"retry":                 {keys: 40, result: subscribe.RetryAfter(200*time.Millisecond, errors.New("later"))},
		"restart":               {keys: 40, result: snooze, restart: true},
		"little memory":         {keys: 40, maxBytes: 1000, result: snooze},
		"no key":                {result: snooze},
		"no key, restart":       {result: snooze, restart: true},
		"no key, long wait":     {result: subscribe.Snooze(time.Hour), restart: true},
		"no key, little memory": {maxBytes: 1000, result: snooze},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var arrived atomic.Bool
				var ordered []subscribe.Option
				if c.keys > 0 {
					ordered = append(ordered, subscribe.Ordered())
				}
				sub := subscribe.To("t", func(_ context.Context, s string) error {
					if s == "last" {
						arrived.Store(true)
					}
					if arrived.Load() {
						return nil
					}
					testrig.Pause(100 * time.Millisecond)
					return c.result
				}, ordered...)
				opts := cap.Options{
					MaxOrderedBacklog: -1, MaxInboxBacklog: 50, BatchSize: 10, Concurrency: 4, FailedRetryCount: 10000, MaxInFlightBytes: c.maxBytes,
				}
				r := testrig.Running(t, opts, sub)
				testrig.PublishNumbers(t, r, "t", 200, c.keys)
				testrig.Elapse(10 * time.Second)
				if c.restart {
					testrig.MustDo(t, r.Stop(t.Context()))
					r = r.Again(t, opts, sub).Started(t)
				}
				testrig.PublishNumbers(t, r, "t", 200, c.keys)
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "last", cap.WithKey("last")))
				for range 120 {
					if testrig.Elapse(time.Second); arrived.Load() {
						return
					}
				}
				t.Errorf("the message has not arrived; %v", r.Health(t.Context()).Reasons)
			})
		})
	}
}

func TestFullBacklogWithoutProgressIsAStall(t *testing.T) {
	t.Parallel()
	for work, want := range map[time.Duration]bool{20 * time.Second: false, time.Hour: true} {
		synctest.Test(t, func(t *testing.T) {
			opts := cap.Options{MaxInboxBacklog: 10, BatchSize: 50, Concurrency: 1, StallTimeout: time.Minute}
			r := testrig.Running(t, opts, subscribe.To("t", testrig.NewJournal().Taking(work)))
			for range 3 {
				testrig.PublishNumbers(t, r, "t", 50, 0)
				testrig.Elapse(time.Second)
			}
			testrig.Elapse(2 * time.Minute)
			if reasons := r.Health(t.Context()).Reasons; strings.Contains(strings.Join(reasons, " "), "MaxInboxBacklog") != want {
				t.Errorf("handlers that take %s: %q", work, reasons)
			}
			_ = r.Stop(t.Context()) // it interrupts the handler
		})
	}
}
