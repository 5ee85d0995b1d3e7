package cap_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

// webhook is a remote service that can be down, and that always refuses the message "bad".
type webhook struct {
	down        atomic.Bool
	calls, done tally
}

func downWebhook() *webhook {
	p := &webhook{}
	p.down.Store(true)
	return p
}

func (p *webhook) call(_ context.Context, body string) error {
	pause(10 * time.Millisecond)
	switch p.calls.add(body); {
	case body == "invalid":
		return subscribe.Reject(errors.New("invalid"))
	case p.down.Load() || body == "bad":
		return errors.New("503 for " + body)
	}
	p.done.add(body)
	return nil
}

func defaultBreaker() subscribe.Option { return subscribe.CircuitBreaker(subscribe.BreakerConfig{}) }

func (r *rig) wantBreaker(t *testing.T, open bool) {
	t.Helper()
	h := r.Health(t.Context())
	if h.Breakers[0].Open.IsZero() == open || strings.Contains(fmt.Sprint(h.Reasons), "circuit breaker") != open {
		t.Fatalf("breakers %+v, reasons %q; want open %t", h.Breakers, h.Reasons, open)
	}
}

func (r *rig) wantFailed(t *testing.T, want int) {
	t.Helper()
	if n := len(r.messages(t, operator.Received, operator.Failed)); n != want {
		t.Fatalf("%d messages have failed permanently, want %d", n, want)
	}
}

func TestBreakerWaitsOutAnOutage(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		for _, locked := range []bool{false, true} {
			p, neighbor := downWebhook(), &tally{}
			r := running(t, cap.Options{Concurrency: 4, FailedRetryCount: 2, FailedRetryInterval: 5 * time.Second, MaxInboxBacklog: 50, UseStorageLock: locked},
				to(p.call, defaultBreaker()), subscribe.To("other", neighbor.slowly))
			orders := testenv.Sized(600, 200)
			r.publishAs(t, "order", orders)
			elapse(2 * time.Minute)
			r.wantBreaker(t, true)
			p.calls.want(t, "order", 20, 70)
			publishNumbers(t, r, "other", 1, 0)
			elapse(time.Second)
			neighbor.want(t, "0", 1, 1)
			p.down.Store(false)
			elapse(40 * time.Second)
			p.done.want(t, "order", orders, orders)
			r.wantBreaker(t, false)
		}
	})
}

func TestBreakerProbesABatchHandlerWithSingleMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var sizes tally
		p := downWebhook()
		r := running(t, cap.Options{}, subscribe.ToBatch("t", func(ctx context.Context, bodies []string) error {
			sizes.add(strconv.FormatBool(len(bodies) > 1))
			return p.call(ctx, "batch")
		}, defaultBreaker()))
		r.publishAs(t, "order", 300)
		elapse(5 * time.Second)
		batches, singles := sizes.get("true"), sizes.get("false")
		elapse(2 * time.Minute)
		sizes.want(t, "true", batches, batches)
		sizes.want(t, "false", singles+4, singles+8)
		p.down.Store(false)
		elapse(2 * time.Minute)
		if left := r.messages(t, operator.Received, operator.Scheduled, operator.Retrying, operator.Failed); len(left) > 0 {
			t.Errorf("%d messages have not succeeded", len(left))
		}
	})
}

func TestBreakerFailsAMessagePermanentlyOnlyOnceOthersSucceed(t *testing.T) {
	t.Parallel()
	for _, attempts := range []int{1, 5} {
		synctest.Test(t, func(t *testing.T) {
			p := downWebhook()
			r := running(t, cap.Options{FailedRetryCount: attempts, FailedRetryInterval: time.Second}, subscribe.To("t", p.call, defaultBreaker()))
			r.publishAs(t, "bad", 3)
			r.publishAs(t, "order", 2)
			elapse(time.Minute)
			r.wantBreaker(t, false)
			r.wantFailed(t, 0)
			p.down.Store(false)
			elapse(5 * time.Second)
			p.done.want(t, "order", 2, 2)
			r.wantFailed(t, 3)
		})
	}
}

func TestBreakerIgnoresRejections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := &webhook{}
		r := running(t, cap.Options{}, subscribe.To("t", p.call, defaultBreaker()))
		r.publishAs(t, "invalid", 40)
		elapse(time.Second)
		r.wantFailed(t, 40)
		r.wantBreaker(t, false)
	})
}

func TestFailingTenantDoesNotStopTheOthers(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		p := &webhook{}
		r := running(t, withTenants(), to(p.call, defaultBreaker()))
		r.publishAs(t, "bad", testenv.Sized(300, 150))
		for n := 1; n <= 3; n++ {
			elapse(35 * time.Second)
			r.publishAs(t, "good", 5)
			elapse(time.Second)
			p.done.want(t, "good", 5*n, 5*n)
		}
	})
}

func TestBreakerProbesWithANewMessageBehindManyBadOnes(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		p := &webhook{}
		r := running(t, cap.Options{}, to(p.call, defaultBreaker()))
		r.publishAs(t, "bad", 200)
		elapse(2 * time.Second)
		r.wantBreaker(t, true)
		r.publishAs(t, "good", 1)
		elapse(70 * time.Second)
		p.done.want(t, "good", 1, 1)
	})
}

func TestOpenBreakerLeavesItsMessagesToAHealthyInstance(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		healthy, opts := &webhook{}, cap.Options{FailedRetryInterval: 5 * time.Second}
		r := running(t, opts, to(downWebhook().call, subscribe.CircuitBreaker(subscribe.BreakerConfig{MaxProbeInterval: 2 * time.Second})))
		r.publishAs(t, "order", 100)
		elapse(1500 * time.Millisecond)
		r.wantBreaker(t, true)
		r.again(t, opts, to(healthy.call, defaultBreaker())).start(t)
		elapse(5 * time.Minute)
		healthy.done.want(t, "order", 100, 100)
		r.wantBreaker(t, false)
	})
}

func TestHealthNotesASubscriptionWhoseAttemptsAllFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := downWebhook()
		r := running(t, cap.Options{}, subscribe.To("t", p.call))
		wantNote := func(text string, want bool) {
			t.Helper()
			elapse(10 * time.Second)
			if h := r.Health(t.Context()); !h.OK || strings.Contains(fmt.Sprint(h.Notes), text) != want {
				t.Fatalf("reasons %q, notes %q; want %q: %t", h.Reasons, h.Notes, text, want)
			}
		}
		r.publishAs(t, "customer", 5)
		wantNote("have all failed: 503 for customer", true)
		for _, m := range r.messages(t, operator.Received, operator.Retrying) {
			_, err := r.op(t).Erase(t.Context(), operator.Received, m.ID)
			mustDo(t, err)
		}
		wantNote("customer", false)
		p.down.Store(false)
		r.publishAs(t, "order", 1)
		wantNote("have all failed", false)
	})
}

func TestBadBreakersAndTenantLimitsAreRefused(t *testing.T) {
	t.Parallel()
	for want, opts := range map[string][]subscribe.Option{
		"Window":               {subscribe.CircuitBreaker(subscribe.BreakerConfig{Window: -1})},
		"FailureRatio":         {subscribe.CircuitBreaker(subscribe.BreakerConfig{FailureRatio: math.NaN()})},
		"ProbeInterval":        {subscribe.CircuitBreaker(subscribe.BreakerConfig{ProbeInterval: time.Hour, MaxProbeInterval: time.Second})},
		"and BrokerRetry":      {defaultBreaker(), subscribe.BrokerRetry(3, time.Second)},
		"TenantConcurrency: 0": {subscribe.TenantConcurrency(0)},
		"Options.TenantHeader": {subscribe.TenantConcurrency(1)},
	} {
		o := newRig(t, cap.Options{}).Options()
		o.Subscriptions = []subscribe.Subscription{subscribe.To("t", new(webhook).call, opts...)}
		bus, err := cap.New(o)
		if err == nil {
			err = bus.Start(t.Context())
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error about %s", err, want)
		}
	}
}
