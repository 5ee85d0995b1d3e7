package cap_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// briskBreaker probes every second, so that a short outage stands for a long one.
func briskBreaker() subscribe.Option {
	return subscribe.CircuitBreaker(subscribe.BreakerConfig{MaxProbeInterval: time.Second})
}

// countTenantPolls returns options for another bus on the rig's storage.
func (r *rig) countTenantPolls(polls *tally) cap.Options {
	opts := withTenants()
	opts.Storage = faultstore.Wrap(r.store, faultstore.Hooks{
		PollTenants: func(ctx context.Context, m storage.TenantPoller, q storage.TenantQuery) (storage.TenantPage, error) {
			polls.add("polls")
			return m.PollTenants(ctx, q)
		},
	})
	return opts
}

func TestBacklogOfAnOutageDoesNotStopTheGroupAfterwards(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		p, neighbor := downWebhook(), &tally{}
		r := running(t, cap.Options{Concurrency: 4, MaxInboxBacklog: 50}, to(func(ctx context.Context, body string) error {
			pause(90 * time.Millisecond)
			return p.call(ctx, body)
		}, briskBreaker()), subscribe.To("other", neighbor.slowly))
		r.publishAs(t, "order", 600)
		elapse(5 * time.Second)
		p.down.Store(false)
		elapse(2 * time.Second)
		for n := 1; n <= 3; n++ {
			r.publishAs(t, "order", 10)
			publishNumbers(t, r, "other", 1, 0)
			elapse(2 * time.Second)
			neighbor.want(t, "0", n, n)
		}
	})
}

func TestBreakerOpensAgainAfterABriefRecovery(t *testing.T) {
	t.Parallel()
	for _, attempts := range []int{1, 3, 50} {
		t.Run(strconv.Itoa(attempts), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var successes atomic.Int64
				p := downWebhook()
				r := running(t, cap.Options{Concurrency: 4, FailedRetryCount: attempts, FailedRetryInterval: 5 * time.Second},
					subscribe.To("t", func(ctx context.Context, body string) error {
						if successes.Add(-1) >= 0 {
							return nil
						}
						return p.call(ctx, body)
					}, briskBreaker()))
				r.publishAs(t, "order", 60)
				for range 4 {
					elapse(90 * time.Second) // each message is a probe
					r.wantFailed(t, 0)
					r.wantBreaker(t, true)
					successes.Store(1)
				}
			})
		})
	}
}

func TestOpenBreakerPollsLittleWithManyTenants(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var polls tally
		r := newRig(t, cap.Options{})
		r = r.again(t, r.countTenantPolls(&polls), subscribe.To("t", downWebhook().call, defaultBreaker())).start(t)
		for i := range 500 {
			r.publishAs(t, strconv.Itoa(i), 1)
		}
		elapse(10 * time.Second)
		before := polls.get("polls")
		elapse(10 * time.Second)
		polls.want(t, "polls", before, before+30)
	})
}

func TestProbesRotateOverTenants(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		for _, tenants := range []int{5, 15} { // with and without spare probes left
			p := downWebhook()
			r := running(t, withTenants(), to(p.call, briskBreaker()))
			// Inside a flood, only the round over the tenants finds each of them. A message that fails before
			// the breaker opens waits for its retry, so each tenant has more messages than can fail by then.
			r.publishAs(t, "flood", 400)
			for i := range tenants {
				r.publishAs(t, strconv.Itoa(i), 40)
			}
			r.publishAs(t, "flood", 400)
			elapse(5 * time.Second)
			before := make([]int, tenants)
			for i := range before {
				before[i] = p.calls.get(strconv.Itoa(i))
			}
			// The ordinary polls supply every second probe. The tenants, the arrivals and the samples take
			// turns for the others. The flood, the end of the round and the wait in the queue each add a turn.
			probesPerRound := 6 * (tenants + 3)
			elapse(time.Duration(probesPerRound) * time.Second)
			for i, n := range before {
				p.calls.want(t, strconv.Itoa(i), n+1, n+5*tenants)
			}
			mustDo(t, r.Stop(t.Context()))
		}
	})
}

func TestManyBadMessagesFailPermanentlyWhileOthersSucceed(t *testing.T) {
	t.Parallel()
	for _, header := range []string{"", "tenant"} {
		synctest.Test(t, func(t *testing.T) {
			p := &webhook{}
			r := running(t, cap.Options{TenantHeader: header, Concurrency: 4, FailedRetryCount: 3, FailedRetryInterval: 5 * time.Second},
				subscribe.To("t", p.call, defaultBreaker()))
			r.publishAs(t, "bad", 60)
			for range 90 {
				elapse(time.Second)
				r.publishAs(t, "good", 1)
			}
			r.wantFailed(t, 60)
			p.done.want(t, "good", 89, 90)
		})
	}
}

func TestAnIgnoredErrorOrASkippedMessageIsNoSuccessForTheBreaker(t *testing.T) {
	t.Parallel()
	test := func(t *testing.T, to subscriber) {
		t.Helper()
		for _, skip := range []bool{false, true} {
			p := downWebhook()
			lenient := func(next subscribe.Handler) subscribe.Handler {
				return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
					if string(m.Body) != `"optional"` {
						return next.Handle(ctx, m)
					}
					if !skip {
						_ = next.Handle(ctx, m)
					}
					return nil
				})
			}
			r := running(t, cap.Options{Concurrency: 4, FailedRetryCount: 3, FailedRetryInterval: 5 * time.Second},
				to(p.call, briskBreaker(), subscribe.With(lenient)))
			for range 12 {
				r.publishAs(t, "order", 4)
				r.publishAs(t, "optional", 1)
				elapse(5 * time.Second)
			}
			r.wantFailed(t, 0)
			r.wantBreaker(t, true)
			p.down.Store(false)
			elapse(20 * time.Second)
			r.wantBreaker(t, false)
		}
	}
	eachSchedule(t, test)
	synctest.Test(t, func(t *testing.T) {
		test(t, func(fn func(context.Context, string) error, opts ...subscribe.Option) subscribe.Subscription {
			return subscribe.ToBatch("t", func(ctx context.Context, bodies []string) error { return fn(ctx, bodies[0]) }, opts...)
		})
	})
}
