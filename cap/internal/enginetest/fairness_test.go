package enginetest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// tally counts handled messages by their body, which names their tenant or kind.
type tally struct {
	mu sync.Mutex
	of map[string]int
}

func (c *tally) add(body string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of == nil {
		c.of = map[string]int{}
	}
	c.of[body]++
}

func (c *tally) get(body string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.of[body]
}

func (c *tally) want(t *testing.T, body string, least, most int) {
	t.Helper()
	if n := c.get(body); n < least || n > most {
		t.Fatalf("%s: %d, want %d to %d", body, n, least, most)
	}
}

// publishAs publishes n messages on the topic t, with the tenant as their body and each with its own key.
func publishAs(t *testing.T, r *testrig.Rig, tenant string, n int) {
	t.Helper()
	msgs := make([]cap.Outgoing, n)
	for i := range msgs {
		msgs[i] = cap.Outgoing{Topic: "t", Msg: tenant, Opts: []cap.PublishOption{cap.WithHeader("tenant", tenant), cap.WithKey(cap.NewID())}}
	}
	testrig.MustDo(t, r.PublishMany(t.Context(), cap.NoTx, msgs...))
}

// subscriber subscribes a handler of single messages to the topic t.
type subscriber func(fn func(context.Context, string) error, opts ...subscribe.Option) subscribe.Subscription

// eachSchedule runs a test in virtual time for each way in which messages reach their workers.
func eachSchedule(t *testing.T, test func(t *testing.T, to subscriber)) {
	t.Helper()
	for name, kind := range map[string][]subscribe.Option{
		"plain": nil, "ordered": {subscribe.Ordered()}, "limited": {subscribe.GlobalConcurrency(4)},
		"SharedTx": {subscribe.SharedTx(4)}, "ordered SharedTx": {subscribe.Ordered(), subscribe.SharedTx(4)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				test(t, func(fn func(context.Context, string) error, opts ...subscribe.Option) subscribe.Subscription {
					return subscribe.To("t", fn, append(opts, kind...)...)
				})
			})
		})
	}
}

// slowly handles 10 messages a second in each worker.
func (c *tally) slowly(_ context.Context, body string) error {
	testrig.Pause(100 * time.Millisecond)
	c.add(body)
	return nil
}

func withTenants() cap.Options { return cap.Options{TenantHeader: "tenant", Concurrency: 4} }

func TestTenantsTakeTurnsWithAFlood(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		var done tally
		r := testrig.Running(t, withTenants(), to(done.slowly))
		publishAs(t, r, "flood", 800)
		testrig.Elapse(3 * time.Second)
		done.want(t, "flood", 100, 120) // alone, it has all workers
		publishAs(t, r, "small", 1)
		testrig.Elapse(time.Second)
		done.want(t, "small", 1, 1)
		publishAs(t, r, "second", 200)
		publishAs(t, r, "third", 200)
		// Their first turn can wait for a poll and then for a running batch, which take 0.4 s each.
		testrig.Elapse(time.Second)
		done.want(t, "second", 1, 40)
		done.want(t, "third", 1, 40)
		second, third := done.get("second"), done.get("third")
		// From then on, each has at least one worker, also if all workers become free in the same instant.
		testrig.Elapse(6 * time.Second)
		done.want(t, "second", second+55, second+100)
		done.want(t, "third", third+55, third+100)
	})
}

func TestTenantsTakeTurnsInInstancesThatHaveNotReceivedTheBacklog(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		var done tally
		r := testrig.Running(t, withTenants(), to(done.slowly))
		publishAs(t, r, "flood", 1000)
		testrig.Elapse(time.Second)
		publishAs(t, r, "small", 40)
		testrig.Elapse(100 * time.Millisecond)
		testrig.MustDo(t, r.Stop(t.Context()))
		for range 2 {
			r.Again(t, withTenants(), to(done.slowly)).Started(t)
		}
		testrig.Elapse(4 * time.Second)
		done.want(t, "small", 40, 40)
	})
}

func TestTenantConcurrencyLeavesWorkersBesideHangingTenants(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		var done tally
		hang := make(chan struct{})
		defer close(hang)
		r := testrig.Running(t, withTenants(), to(func(ctx context.Context, tenant string) error {
			if tenant == "good" {
				return done.slowly(ctx, tenant)
			}
			done.add(tenant)
			<-hang
			return nil
		}, subscribe.TenantConcurrency(1)))
		for _, tenant := range []string{"a", "b", "z"} {
			publishAs(t, r, tenant, 200)
			testrig.Elapse(time.Second)
		}
		publishAs(t, r, "good", 50)
		testrig.Elapse(7 * time.Second)
		done.want(t, "good", 50, 50)
		for _, tenant := range []string{"a", "b", "z"} {
			done.want(t, tenant, 1, 1)
		}
	})
}

func TestNewMessagesTakeTurnsWithABulkRetry(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		var done tally
		var repaired atomic.Bool
		r := testrig.Running(t, cap.Options{Concurrency: 4, MaxInboxBacklog: 200}, to(func(ctx context.Context, body string) error {
			if !repaired.Load() {
				return subscribe.Reject(errors.New("a bug"))
			}
			return done.slowly(ctx, body)
		}))
		old := testenv.Sized(800, 450)
		publishAs(t, r, "old", old)
		testrig.Elapse(10 * time.Second)
		repaired.Store(true)
		_, err := r.MustOperator(t).RetryMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Bulk{})
		testrig.MustDo(t, err)
		testrig.Elapse(3 * time.Second)
		publishAs(t, r, "new", 1)
		testrig.Elapse(2 * time.Second)
		done.want(t, "new", 1, 1)
		publishAs(t, r, "burst", 80)
		testrig.Elapse(6 * time.Second)
		done.want(t, "burst", 80, 80)
		done.want(t, "old", 250, 400)
		testrig.Elapse(20 * time.Second)
		done.want(t, "old", old, old)
	})
}

func TestTenantsCanTakeTurnsWithAndWithoutTheStorageLock(t *testing.T) {
	t.Parallel()
	for _, locked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := testrig.Running(t, cap.Options{TenantHeader: "tenant", UseStorageLock: locked}, subscribe.To("t", new(tally).slowly))
			testrig.Elapse(time.Second)
			if notes := fmt.Sprint(r.Health(t.Context()).Notes); strings.Contains(notes, "do not take turns") {
				t.Errorf("UseStorageLock %t: notes %s", locked, notes)
			}
			if limit := r.Options().MaxInboxBacklog; limit != 200_000 {
				t.Errorf("MaxInboxBacklog is %d", limit)
			}
		})
	}
}

func TestHangingTenantDoesNotHoldUpTheRecoveryOfOthersAfterACrash(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		var done tally
		hang := make(chan struct{})
		defer close(hang)
		r := testrig.New(t, cap.Options{})
		dead, err := r.Store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Second})
		testrig.MustDo(t, err)
		for i, tenant := range strings.Fields(strings.Repeat("hanging ", 6) + "good good") {
			id := storage.ID{byte(i + 1)}
			_, err := dead.Accept(t.Context(), &storage.Record{
				ID: id, Version: "v1", Topic: "t", Group: "test", Subscriber: "t", MessageID: id.String(), Tenant: tenant,
				Headers: fmt.Appendf(nil, `{"tenant":%q}`, tenant), Body: fmt.Appendf(nil, "%q", tenant),
			})
			testrig.MustDo(t, err)
		}
		r.Again(t, withTenants(), to(func(ctx context.Context, tenant string) error {
			if tenant == "hanging" {
				<-hang
			}
			return done.slowly(ctx, tenant)
		}, subscribe.TenantConcurrency(1))).Started(t)
		testrig.Elapse(time.Minute)
		done.want(t, "good", 2, 2)
	})
}

func TestLargeMessagesOfAHangingTenantLeaveMemoryToOthers(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		var done tally
		hang, opts := make(chan struct{}), withTenants()
		defer close(hang)
		opts.MaxInFlightBytes = 1 << 20
		r := testrig.Running(t, opts, to(func(ctx context.Context, body string) error {
			if body != "good" {
				<-hang
			}
			return done.slowly(ctx, body)
		}, subscribe.TenantConcurrency(1)))
		for range 20 {
			testrig.MustDo(t, r.Publish(cap.ContextWithTenant(t.Context(), "hanging"), cap.NoTx, "t", strings.Repeat("x", 100_000), cap.WithKey(cap.NewID())))
		}
		testrig.Elapse(5 * time.Second)
		publishAs(t, r, "good", 5)
		testrig.Elapse(2 * time.Second)
		done.want(t, "good", 5, 5)
	})
}

func TestTenantsTakeTurnsWithAFloodDuringABulkRetry(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		var done tally
		var repaired atomic.Bool
		r := testrig.Running(t, withTenants(), to(func(ctx context.Context, body string) error {
			if !repaired.Load() {
				return subscribe.Reject(errors.New("a bug"))
			}
			return done.slowly(ctx, body)
		}))
		publishAs(t, r, "old", 400)
		testrig.Elapse(10 * time.Second)
		repaired.Store(true)
		_, err := r.MustOperator(t).RetryMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Bulk{})
		testrig.MustDo(t, err)
		testrig.Elapse(3 * time.Second)
		publishAs(t, r, "flood", 300)
		testrig.Elapse(2 * time.Second)
		publishAs(t, r, "small", 1)
		testrig.Elapse(3 * time.Second)
		done.want(t, "small", 1, 1)
	})
}
