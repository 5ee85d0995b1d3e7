package cap_test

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
	"github.com/capbus/gocap/internal/testenv"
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
func (r *rig) publishAs(t *testing.T, tenant string, n int) {
	t.Helper()
	msgs := make([]cap.Outgoing, n)
	for i := range msgs {
		msgs[i] = cap.Outgoing{Topic: "t", Msg: tenant, Opts: []cap.PublishOption{cap.WithHeader("tenant", tenant), cap.WithKey(cap.NewID())}}
	}
	mustDo(t, r.PublishMany(t.Context(), cap.NoTx, msgs...))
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
	pause(100 * time.Millisecond)
	c.add(body)
	return nil
}

func withTenants() cap.Options { return cap.Options{TenantHeader: "tenant", Concurrency: 4} }

func TestTenantsTakeTurnsWithAFlood(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		var done tally
		r := running(t, withTenants(), to(done.slowly))
		r.publishAs(t, "flood", 800)
		elapse(3 * time.Second)
		done.want(t, "flood", 100, 120) // alone, it has all workers
		r.publishAs(t, "small", 1)
		elapse(time.Second)
		done.want(t, "small", 1, 1)
		r.publishAs(t, "second", 200)
		r.publishAs(t, "third", 200)
		// Their first turn can wait for a poll and then for a running batch, which take 0.4 s each.
		elapse(time.Second)
		done.want(t, "second", 1, 40)
		done.want(t, "third", 1, 40)
		second, third := done.get("second"), done.get("third")
		// From then on, each has at least one worker, also if all workers become free in the same instant.
		elapse(6 * time.Second)
		done.want(t, "second", second+55, second+100)
		done.want(t, "third", third+55, third+100)
	})
}

func TestTenantsTakeTurnsInInstancesThatHaveNotReceivedTheBacklog(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		var done tally
		r := running(t, withTenants(), to(done.slowly))
		r.publishAs(t, "flood", 1000)
		elapse(time.Second)
		r.publishAs(t, "small", 40)
		elapse(100 * time.Millisecond)
		mustDo(t, r.Stop(t.Context()))
		for range 2 {
			r.again(t, withTenants(), to(done.slowly)).start(t)
		}
		elapse(4 * time.Second)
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
		r := running(t, withTenants(), to(func(ctx context.Context, tenant string) error {
			if tenant == "good" {
				return done.slowly(ctx, tenant)
			}
			done.add(tenant)
			<-hang
			return nil
		}, subscribe.TenantConcurrency(1)))
		for _, tenant := range []string{"a", "b", "z"} {
			r.publishAs(t, tenant, 200)
			elapse(time.Second)
		}
		r.publishAs(t, "good", 50)
		elapse(7 * time.Second)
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
		r := running(t, cap.Options{Concurrency: 4, MaxInboxBacklog: 200}, to(func(ctx context.Context, body string) error {
			if !repaired.Load() {
				return subscribe.Reject(errors.New("a bug"))
			}
			return done.slowly(ctx, body)
		}))
		old := testenv.Sized(800, 450)
		r.publishAs(t, "old", old)
		elapse(10 * time.Second)
		repaired.Store(true)
		_, err := r.op(t).RetryMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Bulk{})
		mustDo(t, err)
		elapse(3 * time.Second)
		r.publishAs(t, "new", 1)
		elapse(2 * time.Second)
		done.want(t, "new", 1, 1)
		r.publishAs(t, "burst", 80)
		elapse(6 * time.Second)
		done.want(t, "burst", 80, 80)
		done.want(t, "old", 250, 400)
		elapse(20 * time.Second)
		done.want(t, "old", old, old)
	})
}

func TestHealthNotesThatTenantsCannotTakeTurns(t *testing.T) {
	t.Parallel()
	for _, locked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := running(t, cap.Options{TenantHeader: "tenant", UseStorageLock: locked}, subscribe.To("t", new(tally).slowly))
			elapse(time.Second)
			if notes := fmt.Sprint(r.Health(t.Context()).Notes); strings.Contains(notes, "do not take turns") != locked {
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
		r := newRig(t, cap.Options{})
		dead, err := r.store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Second})
		mustDo(t, err)
		for i, tenant := range strings.Fields(strings.Repeat("hanging ", 6) + "good good") {
			id := storage.ID{byte(i + 1)}
			_, err := dead.Accept(t.Context(), &storage.Record{
				ID: id, Version: "v1", Topic: "t", Group: "test", Subscriber: "t", MessageID: id.String(), Tenant: tenant,
				Headers: fmt.Appendf(nil, `{"tenant":%q}`, tenant), Body: fmt.Appendf(nil, "%q", tenant),
			})
			mustDo(t, err)
		}
		r.again(t, withTenants(), to(func(ctx context.Context, tenant string) error {
			if tenant == "hanging" {
				<-hang
			}
			return done.slowly(ctx, tenant)
		}, subscribe.TenantConcurrency(1))).start(t)
		elapse(time.Minute)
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
		r := running(t, opts, to(func(ctx context.Context, body string) error {
			if body != "good" {
				<-hang
			}
			return done.slowly(ctx, body)
		}, subscribe.TenantConcurrency(1)))
		for range 20 {
			mustDo(t, r.Publish(cap.ContextWithTenant(t.Context(), "hanging"), cap.NoTx, "t", strings.Repeat("x", 100_000), cap.WithKey(cap.NewID())))
		}
		elapse(5 * time.Second)
		r.publishAs(t, "good", 5)
		elapse(2 * time.Second)
		done.want(t, "good", 5, 5)
	})
}

func TestTenantsTakeTurnsWithAFloodDuringABulkRetry(t *testing.T) {
	t.Parallel()
	eachSchedule(t, func(t *testing.T, to subscriber) {
		t.Helper()
		var done tally
		var repaired atomic.Bool
		r := running(t, withTenants(), to(func(ctx context.Context, body string) error {
			if !repaired.Load() {
				return subscribe.Reject(errors.New("a bug"))
			}
			return done.slowly(ctx, body)
		}))
		r.publishAs(t, "old", 400)
		elapse(10 * time.Second)
		repaired.Store(true)
		_, err := r.op(t).RetryMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Bulk{})
		mustDo(t, err)
		elapse(3 * time.Second)
		r.publishAs(t, "flood", 300)
		elapse(2 * time.Second)
		r.publishAs(t, "small", 1)
		elapse(3 * time.Second)
		done.want(t, "small", 1, 1)
	})
}
