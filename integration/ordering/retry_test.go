package ordering

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// priceChange has a Number that grows with each change of its product.
type priceChange struct{ Product, Number int }

// priceList has the last change that each subscription has applied to each product.
type priceList struct {
	mu          sync.Mutex
	numbers     map[[2]int]int
	overwritten int
	calls       int
}

func (p *priceList) changes() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.calls
}

func (p *priceList) set(subscription int, c priceChange) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := [2]int{subscription, c.Product}
	if c.Number < p.numbers[key] {
		p.overwritten++
	}
	p.numbers[key] = c.Number
	p.calls++
	return nil
}

func priceSubscriptions(n int, handle func(int, priceChange) error, opts ...subscribe.Option) func(*cap.Options) {
	var subs []subscribe.Subscription
	for i := range n {
		handler := func(_ context.Context, c priceChange) error { return handle(i, c) }
		subs = append(subs, harness.Subscribe("price", handler, append([]subscribe.Option{subscribe.Name("prices-" + strconv.Itoa(i))}, opts...)...))
	}
	return harness.WithSubscriptions(subs...)
}

func TestABulkRetryBesideTrafficOverwritesNoPrice(t *testing.T) {
	t.Parallel()
	rejected := 200
	if testenv.IsFull() {
		rejected = testenv.Sized(1000, 200)
	}
	for name, c := range map[string]struct {
		subscriptions int
		added         []subscribe.Option // by the release with the fix
	}{
		"one subscription":      {subscriptions: 1},
		"several subscriptions": {subscriptions: 3},
		"Ordered is added":      {1, []subscribe.Option{subscribe.Ordered(), subscribe.HoldOnFailure()}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			harness.EachDatabase(t, func(t *testing.T, kind string) {
				t.Helper()
				retryBesideTraffic(t, harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8), rejected/c.subscriptions, c.subscriptions, c.added)
			})
		})
	}
}

func TestABulkRetryBehindAPoolerOverwritesNoPrice(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, start := range map[string]func(testing.TB, string, ...string) *testenv.Server{"PgBouncer": testenv.StartPgBouncer, "Pgpool-II": testenv.StartPgpool} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dsn := harness.WithSetting(t, start(t, testenv.StartPostgres(t).DSN).DSN, "default_query_exec_mode", "exec")
			retryBesideTraffic(t, harness.OpenAnyStore(t, "postgres", harness.WithSetting(t, dsn, "connect_timeout", "60"), 8), 200, 1, nil)
		})
	}
}

func retryBesideTraffic(t *testing.T, store harness.Store, products, subscriptions int, added []subscribe.Option) {
	t.Helper()
	queue := memqueue.New(memqueue.Config{})
	last := map[int]int{}
	change := func(bus *cap.Bus, product int) {
		last[product]++
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "price", priceChange{product, last[product]}, cap.WithKey(strconv.Itoa(product))))
	}
	reject := func(int, priceChange) error { return subscribe.Reject(errors.New("a bad release")) }
	bad := harness.StartBus(t, store, queue, priceSubscriptions(subscriptions, reject))
	for product := range products {
		change(bad, product)
	}
	op, err := operator.New(store, operator.Config{})
	harness.Must(t, err)
	testwait.Eventually(t, "all changes are rejected", func() bool {
		census, err := op.Census(t.Context())
		return err == nil && census.Count(operator.Received, operator.SubscriptionID{}, operator.Failed).Count == products*subscriptions
	})
	harness.WaitStoreIdle(t, store)
	harness.Stop(t, bad)

	prices := &priceList{numbers: map[[2]int]int{}}
	good := harness.StartBus(t, store, queue, priceSubscriptions(subscriptions, prices.set, added...))
	const changedBefore = 5
	for product := range changedBefore {
		change(good, product)
	}
	harness.WaitStoreIdle(t, store)
	retried := make(chan error)
	var result operator.Result
	go func() {
		var err error
		result, err = op.RetryMatching(t.Context(), operator.Filter{Box: operator.Received}, operator.Bulk{})
		retried <- err
	}()
	// The traffic covers half of the products, and goes on while the retried messages run.
	for i, after := 0, 100; after > 0; i++ {
		change(good, products-1-i%(products/2))
		select {
		case err := <-retried:
			harness.Must(t, err)
			retried = nil
		case <-time.After(10 * time.Millisecond):
		}
		if retried == nil {
			after--
		}
	}
	testwait.WhileProgressing(t, "each product has its last price", prices.changes, func() bool {
		prices.mu.Lock()
		defer prices.mu.Unlock()
		for key, number := range prices.numbers {
			if number != last[key[1]] {
				return prices.overwritten > 0
			}
		}
		return len(prices.numbers) == products*subscriptions
	})
	harness.WaitStoreIdle(t, store)
	harness.Stop(t, good)
	t.Logf("%d retried, and %d overtaken", result.Done, result.Overtaken)
	if prices.overwritten > 0 || result.Done+result.Overtaken != products*subscriptions || result.Overtaken < changedBefore*subscriptions {
		t.Errorf("%d newer prices are overwritten, after %d messages were retried and %d left out", prices.overwritten, result.Done, result.Overtaken)
	}
}
