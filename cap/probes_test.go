package cap_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/subscribe"
)

func TestGoodMessagesPassManyBadOnesBehindABreaker(t *testing.T) {
	t.Parallel()
	for _, tenants := range testenv.Sized([]int{1, 150}, []int{150}) {
		withAndWithoutOrder(t, func(t *testing.T, opts []subscribe.Option) {
			t.Helper()
			good, options := newJournal(), cap.Options{Concurrency: 2}
			if tenants > 1 {
				options.TenantHeader = "tenant"
			}
			r := running(t, options, subscribe.To("import", func(_ context.Context, n int) error {
				if pause(10 * time.Millisecond); n >= 100 && n < 300 {
					return errors.New("invalid address")
				}
				good.add(fmt.Sprint(n))
				return nil
			}, append(opts, subscribe.CircuitBreaker(subscribe.BreakerConfig{}))...))
			mustDo(t, r.Pause("test")) // so that none of them counts as a new arrival
			for n := range 600 {
				mustDo(t, r.Publish(t.Context(), cap.NoTx, "import", n, cap.WithKey(fmt.Sprintf("%03d", n)), cap.WithHeader("tenant", fmt.Sprint(n*tenants/600))))
			}
			elapse(time.Second)
			mustDo(t, r.Resume("test"))
			if elapse(5 * time.Minute); len(good.all()) != 400 {
				t.Fatalf("with %d tenants, %d of 400 good messages are handled after five minutes", tenants, len(good.all()))
			}
		})
	}
}

func TestProbesFindGoodMessagesBetweenBadOnes(t *testing.T) {
	t.Parallel()
	for _, locked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			good := newJournal()
			bodies := slices.Concat(names("bad", 100), names("good", 50), names("bad again", 100))
			runningOnBacklog(t, cap.Options{UseStorageLock: locked}, subscribe.To("t", func(ctx context.Context, body string) error {
				if pause(10 * time.Millisecond); strings.HasPrefix(body, "bad") {
					return errors.New("invalid address")
				}
				return good.handler(ctx, body)
			}, subscribe.CircuitBreaker(subscribe.BreakerConfig{})), bodies...)
			if elapse(8 * time.Minute); len(good.all()) != 50 {
				t.Errorf("with UseStorageLock %t, %d of 50 good messages are handled", locked, len(good.all()))
			}
		})
	}
}

// The rows of a poll that ends after the breaker has opened must not stay in memory, where they would be the only probes.
func TestProbesSampleTheBacklogAfterASlowPoll(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		locked bool
		hide   faultstore.Interfaces
	}{"default": {}, "UseStorageLock": {locked: true}, "no Sharer": {hide: faultstore.Sharer}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				good, r := newJournal(), backlogOf(t, slices.Concat(names("bad", 200), names("good", 50))...)
				store := faultstore.Wrap(r.store, faultstore.Hooks{Hide: c.hide, Before: func(_ context.Context, c faultstore.Call) error {
					if c.Method == "TakeOver" {
						pause(time.Second)
					}
					return nil
				}})
				r.withOneWorker(t, cap.Options{Storage: store, UseStorageLock: c.locked, BatchSize: 50}, subscribe.To("t", func(ctx context.Context, body string) error {
					if pause(time.Millisecond); strings.HasPrefix(body, "bad") {
						return errors.New("invalid address")
					}
					return good.handler(ctx, body)
				}, subscribe.CircuitBreaker(subscribe.BreakerConfig{})))
				if elapse(2 * time.Minute); len(good.all()) == 0 {
					t.Error("no good message was probed in two minutes")
				}
			})
		})
	}
}

func TestAHealthyTenantPassesManyFailingOnes(t *testing.T) {
	t.Parallel()
	withAndWithoutOrder(t, func(t *testing.T, opts []subscribe.Option) {
		t.Helper()
		good := newJournal()
		r := running(t, cap.Options{TenantHeader: "tenant"}, subscribe.To("hook", func(ctx context.Context, tenant string) error {
			if tenant != "healthy" {
				return errors.New("the tenant's server is down")
			}
			return good.handler(ctx, tenant)
		}, append(opts, subscribe.CircuitBreaker(subscribe.BreakerConfig{}))...))
		publish := func(tenants ...string) {
			for _, tenant := range tenants {
				mustDo(t, r.Publish(t.Context(), cap.NoTx, "hook", tenant, cap.WithKey(tenant), cap.WithHeader("tenant", tenant)))
			}
		}
		publish("healthy")
		elapse(time.Second)
		publish(names("failing", 60)...)
		elapse(35 * time.Second)
		publish("healthy", "failing later")
		elapse(3 * time.Second)
		good.want(t, "healthy", "healthy")
	})
}

func TestALastingRateOfFailuresIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		recovers := time.Now().Add(7 * time.Minute)
		r := running(t, cap.Options{}, subscribe.To("order", func(_ context.Context, n int) error {
			if n%4 != 0 && time.Now().Before(recovers) {
				return errors.New("the partner is down")
			}
			return nil
		}, subscribe.CircuitBreaker(subscribe.BreakerConfig{})))
		for n := range 12 {
			mustDo(t, r.Publish(t.Context(), cap.NoTx, "order", n))
			elapse(30 * time.Second)
		}
		if notes := r.description(t).Notes; !anyHas(notes, "most attempts of a subscription fail") {
			t.Errorf("during the outage, the notes are %q", notes)
		}
		if elapse(6 * time.Minute); len(r.description(t).Notes) > 0 {
			t.Errorf("afterwards, the notes are %q", r.description(t).Notes)
		}
	})
}

func TestProbesSampleTheBacklogOfAnAdditionalVersion(t *testing.T) {
	t.Parallel()
	for name, locked := range map[string]bool{"default": false, "UseStorageLock": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withAndWithoutOrder(t, func(t *testing.T, opts []subscribe.Option) {
				t.Helper()
				good := newJournal()
				sub := subscribe.To("import", func(_ context.Context, n int) error {
					if pause(10 * time.Millisecond); n >= 100 && n < 300 {
						return errors.New("invalid address")
					}
					good.add(fmt.Sprint(n))
					return nil
				}, append(opts, subscribe.CircuitBreaker(subscribe.BreakerConfig{}))...)
				old := running(t, cap.Options{Version: "v1"}, sub)
				mustDo(t, old.Pause("test"))
				for n := range 600 {
					mustDo(t, old.Publish(t.Context(), cap.NoTx, "import", n, cap.WithKey(fmt.Sprintf("%03d", n))))
				}
				elapse(time.Second)
				mustDo(t, old.Stop(t.Context()))
				old.again(t, cap.Options{Version: "v2", AlsoVersions: []string{"v0", "v1"}, Concurrency: 2, UseStorageLock: locked}, sub).start(t)
				if elapse(3 * time.Minute); len(good.all()) != 400 {
					t.Errorf("%d of 400 good messages are handled after three minutes", len(good.all()))
				}
			})
		})
	}
}

// leaveBacklog stores messages of topic "t" in the inbox of a version, without handling them.
func (r *rig) leaveBacklog(t *testing.T, version string, sub subscribe.Subscription, bodies []string) {
	t.Helper()
	old := r.again(t, cap.Options{Version: version}, sub).start(t)
	mustDo(t, old.Pause("test"))
	old.publishEach(t, "t", bodies)
	elapse(20 * time.Second)
	mustDo(t, old.Stop(t.Context()))
}

// A sample must keep its place while surplus rows are released, or it stays behind the rows of the other version.
func TestBadMessagesOfAnAdditionalVersionDoNotTakeEveryProbe(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for name, c := range map[string]struct {
		locked bool
		hide   faultstore.Interfaces
	}{"default": {}, "UseStorageLock": {locked: true}, "no Sharer": {hide: faultstore.Sharer}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				good, r := newJournal(), newRig(t, cap.Options{})
				sub := subscribe.To("t", func(ctx context.Context, body string) error {
					if pause(10 * time.Millisecond); !strings.HasPrefix(body, "good") {
						return errors.New("invalid address")
					}
					return good.handler(ctx, body)
				}, subscribe.Ordered(), subscribe.CircuitBreaker(subscribe.BreakerConfig{}))
				r.leaveBacklog(t, "v1", sub, names("old", 600))
				r.leaveBacklog(t, "v2", sub, slices.Concat(names("bad", 200), names("good", 100)))
				r.again(t, cap.Options{
					Storage: faultstore.Wrap(r.store, faultstore.Hooks{Hide: c.hide}), UseStorageLock: c.locked,
					Version: "v2", AlsoVersions: []string{"v1"}, Concurrency: 2,
				}, sub).start(t)
				if elapse(5 * time.Minute); len(good.all()) == 0 {
					t.Error("no good message was probed in five minutes")
				}
			})
		})
	}
}

func TestAnOutageWithSeveralVersionsMovesFewRows(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	withAndWithoutOrder(t, func(t *testing.T, opts []subscribe.Option) {
		t.Helper()
		r := newRig(t, cap.Options{})
		sub := subscribe.To("t", func(context.Context, string) error {
			pause(10 * time.Millisecond)
			return errors.New("the partner is down")
		}, append(opts, subscribe.CircuitBreaker(subscribe.BreakerConfig{}))...)
		for _, version := range []string{"v1", "v2", "v0"} {
			r.leaveBacklog(t, version, sub, names(version, 600))
		}
		var shares atomic.Int64
		store := faultstore.Wrap(r.store, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if c.Method == "Share" {
				shares.Add(1)
			}
			return nil
		}})
		r.again(t, cap.Options{Storage: store, Version: "v2", AlsoVersions: []string{"v0", "v1"}, Concurrency: 2}, sub).start(t)
		elapse(2 * time.Minute)
		shares.Store(0)
		if elapse(10 * time.Minute); shares.Load() > 200 {
			t.Errorf("rows were released %d times for about 20 probes", shares.Load())
		}
	})
}
