package captest_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
)

func publishNumber(t *testing.T, bus *cap.Bus, topic string, n int64, opts ...cap.PublishOption) {
	t.Helper()
	if err := bus.Publish(t.Context(), cap.NoTx, topic, n, opts...); err != nil {
		t.Fatal(err)
	}
}

func storeIn(last *atomic.Int64) func(context.Context, int64) error {
	return func(_ context.Context, n int64) error {
		last.Store(n)
		return nil
	}
}

func countIn(calls *atomic.Int64) func(context.Context, int64) error {
	return func(context.Context, int64) error {
		calls.Add(1)
		return nil
	}
}

// Whichever of two handlers is the last one publishes, and that may be another one in each run.
func TestDisturbRepeatsAMessageWhosePublisherVaries(t *testing.T) {
	t.Parallel()
	var most int64
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		var calls atomic.Int64
		bus := captest.New(t, subscribe.To("ship", countIn(&calls)), subscribe.To("part", func(ctx context.Context, n int64) error {
			if (n == 1) == strings.Contains(t.Name(), "undisturbed") {
				return cap.Publish(ctx, nil, "ship", n)
			}
			return nil
		}))
		publishNumber(t, bus, "part", 1)
		publishNumber(t, bus, "part", 2)
		captest.RequireHandled(t, bus)
		most = max(most, calls.Load())
	})
	if most != 2 {
		t.Errorf("the handler ran at most %d times, want 2", most)
	}
}

func TestDisturbWaitsForASlowOvertaker(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	overtaken := false
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		var last atomic.Int64
		bus := captest.New(t, subscribe.To("created", storeIn(&last)), subscribe.ToBatch("deleted", func(ctx context.Context, n []int64) error {
			return storeIn(&last)(ctx, n[0])
		}, subscribe.Batch(2, 1500*time.Millisecond)))
		publishNumber(t, bus, "created", 1)
		publishNumber(t, bus, "deleted", 2)
		captest.RequireHandled(t, bus)
		overtaken = overtaken || last.Load() == 1
	})
	if !overtaken {
		t.Error("the batch has never overtaken the first message")
	}
}

func TestDisturbReleasesAMessageThatAHandlerBlocksOn(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		billed, bill := context.WithCancel(t.Context())
		defer bill()
		bus := captest.New(t, subscribe.To("order", func(context.Context, int64) error {
			bill()
			return nil
		}, subscribe.Group("billing")), subscribe.To("order", func(context.Context, int64) error {
			<-billed.Done()
			return nil
		}))
		publishNumber(t, bus, "order", 1)
		captest.RequireHandled(t, bus)
	})
}

func TestDisturbKeepsTheOrderOfABatch(t *testing.T) {
	t.Parallel()
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		var last atomic.Int64
		bus := captest.New(t, subscribe.ToBatch("price", func(ctx context.Context, n []int64) error {
			return storeIn(&last)(ctx, n[len(n)-1])
		}, subscribe.Ordered()))
		for n := range int64(4) {
			publishNumber(t, bus, "price", n, cap.WithKey("tea"))
		}
		captest.RequireHandled(t, bus)
		if last.Load() != 3 {
			t.Errorf("the last price is %d", last.Load())
		}
	})
}

func TestDisturbLetsABreakerClose(t *testing.T) {
	t.Parallel()
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		var up atomic.Bool
		bus := captest.New(t, subscribe.To("pay", func(ctx context.Context, n int64) error {
			if !up.Load() {
				return errors.New("the bank is down")
			}
			return cap.Publish(ctx, nil, "paid", n)
		}, subscribe.CircuitBreaker(subscribe.BreakerConfig{Window: 1, ProbeInterval: time.Hour})))
		publishNumber(t, bus, "pay", 1)
		publishNumber(t, bus, "pay", 2)
		captest.Advance(t, bus, time.Minute)
		up.Store(true)
		captest.Advance(t, bus, 90*time.Minute)
		if paid := captest.Published[int64](t, bus, "paid"); len(paid) != 2 {
			t.Errorf("paid %v", paid)
		}
	})
}

// The groups race also in the undisturbed run, where the last one may need all three of its immediate attempts.
func TestDisturbPassesGroupsThatFailUntilTheirTurn(t *testing.T) {
	t.Parallel()
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		var done [4]atomic.Bool
		done[0].Store(true)
		var subs []subscribe.Subscription
		for i, group := range []string{"stock", "billing", "mail"} {
			subs = append(subs, subscribe.To("order", func(context.Context, int64) error {
				if !done[i].Load() {
					return errors.New("not yet")
				}
				done[i+1].Store(true)
				return nil
			}, subscribe.Group(group)))
		}
		bus := captest.New(t, subs...)
		publishNumber(t, bus, "order", 1)
		captest.RequireHandled(t, bus)
	})
}
