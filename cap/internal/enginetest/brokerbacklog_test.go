package enginetest

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// competing is a queue with Traits.Competing.
type competing struct{ *memqueue.Queue }

func (c competing) Traits() transport.Traits {
	t := c.Queue.Traits()
	t.Competing = true
	return t
}

// brokerBacklog is a service whose storage counts the rows that become unowned.
type brokerBacklog struct {
	*testrig.Rig

	opts    cap.Options
	unowned atomic.Int64
}

func newBrokerBacklog(t *testing.T) *brokerBacklog {
	t.Helper()
	b := &brokerBacklog{Rig: testrig.New(t, cap.Options{})}
	b.opts = cap.Options{KeepOnlyIDsFor: time.Hour, Concurrency: 4, Transport: competing{b.Queue}, Storage: faultstore.Wrap(b.Store, faultstore.Hooks{
		TakeOver: func(ctx context.Context, m faultstore.Member, q storage.Query) ([]*storage.Record, error) {
			recs, err := m.TakeOver(ctx, q)
			b.unowned.Add(int64(len(recs)))
			return recs, err
		},
	})}
	return b
}

// burst gives the broker n messages. The first comes early, so that an instance knows how long the handler takes.
func (b *brokerBacklog) burst(n int) {
	for i := range n {
		id := strconv.Itoa(i)
		b.Queue.Inject(&transport.Message{ID: id, Topic: "t", Body: []byte(`"` + id + `"`), Headers: map[string]string{transport.HeaderSentTime: "now"}})
		if i == 0 {
			testrig.Elapse(time.Second)
		}
	}
}

func TestBacklogWaitsInTheBrokerOnlyIfItBlocksNothing(t *testing.T) {
	t.Parallel()
	const n = 2000
	for name, c := range map[string]struct {
		change   func(*brokerBacklog)
		inBroker bool
	}{
		"alone":               {func(*brokerBacklog) {}, true},
		"without the setting": {func(b *brokerBacklog) { b.opts.KeepOnlyIDsFor = 0 }, false},
		"with tenants":        {func(b *brokerBacklog) { b.opts.TenantHeader = "tenant" }, false},
		"on partitions":       {func(b *brokerBacklog) { b.opts.Transport = b.Queue }, false},
		"with one worker":     {func(b *brokerBacklog) { b.opts.Concurrency = 1 }, false},
		"with a neighbor": {func(b *brokerBacklog) {
			b.opts.Subscriptions = []subscribe.Subscription{subscribe.To("other", testrig.NewJournal().Handler)}
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b, j := newBrokerBacklog(t), testrig.NewJournal()
				c.change(b)
				b.Again(t, b.opts, subscribe.To("t", j.Taking(20*time.Millisecond))).Started(t)
				b.burst(n)
				testrig.Elapse(n*20*time.Millisecond/time.Duration(b.opts.Concurrency) + time.Second)
				if testrig.WantNumbers(t, j, n, 0); (b.unowned.Load() == 0) != c.inBroker {
					t.Errorf("%d messages have passed through the shared backlog", b.unowned.Load())
				}
			})
		})
	}
}

func TestNewInstancesShareABacklogInTheBroker(t *testing.T) {
	t.Parallel()
	for d, n := range map[time.Duration]int{20 * time.Millisecond: 4000, 200 * time.Millisecond: 400} {
		synctest.Test(t, func(t *testing.T) {
			b, j := newBrokerBacklog(t), testrig.NewJournal()
			sub := subscribe.To("t", j.Taking(d))
			b.Again(t, b.opts, sub).Started(t)
			b.burst(n)
			testrig.Elapse(time.Second)
			for range 3 {
				b.Again(t, b.opts, sub).Started(t)
			}
			testrig.Elapse(7 * time.Second) // one instance needs 20 s, and four need 5
			testrig.WantNumbers(t, j, n, 0)
		})
	}
}

func TestBacklogInTheBrokerDelaysNoRetryAndSurvivesAHang(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const n = 4000
		b, j := newBrokerBacklog(t), testrig.NewJournal()
		var attempts atomic.Int64
		var hangs atomic.Bool
		b.opts.StopTimeout = time.Second
		first := b.Again(t, b.opts, subscribe.To("t", func(ctx context.Context, s string) error {
			if s == "1" && attempts.Add(1) == 1 {
				return subscribe.RetryAfter(time.Second, errors.New("busy"))
			}
			for hangs.Load() {
				testrig.Pause(time.Second)
			}
			return j.Taking(20*time.Millisecond)(ctx, s)
		}))
		first.Started(t)
		b.burst(n)
		if testrig.Elapse(5 * time.Second); attempts.Load() != 2 {
			t.Errorf("%d attempts within 5 s of a backlog that takes 20 s", attempts.Load())
		}
		hangs.Store(true)
		b.Again(t, b.opts, subscribe.To("t", j.Taking(20*time.Millisecond))).Started(t)
		if testrig.Elapse(20 * time.Second); len(j.All()) < n-8 {
			t.Errorf("an instance that hangs keeps %d messages", n-len(j.All()))
		}
		hangs.Store(false)
		testrig.Elapse(3 * time.Second)
		testrig.WantNumbers(t, j, n, 0)
	})
}
