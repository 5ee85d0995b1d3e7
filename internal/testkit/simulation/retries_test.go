package simulation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/metadata/reservation"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestSimulationOfRetriesBesideTraffic(t *testing.T) {
	t.Parallel()
	runSeeds(t, 2, drawRetryPlan, simulateRetries)
}

// trafficTime is how long prices change after the release with the fix.
const trafficTime = 10 * time.Second

// retryPlan is a bad release that rejects changes of prices, and a good one during whose traffic operators retry them.
type retryPlan struct {
	seed                           uint64
	instances, subscriptions, keys int
	rejected, later                int    // changes
	before, after                  string // the order of the two releases
	handling                       time.Duration
	flaky                          int // percent of the good release's attempts that fail once, or are rejected
	retries                        []plannedRetry
	topics                         []string // The handlers of several are siblings, which set the same prices.
}

type plannedRetry struct {
	at, latency time.Duration // latency is the most for a call of the storage
	byID        bool
	// ending is "crashes" or "is cancelled", at the storage call with this number, or "completes".
	ending string
	call   int
}

func (p *retryPlan) String() string {
	return fmt.Sprintf("%d instances, %d subscriptions, %d keys; %d changes rejected with %q, then %d with %q, of up to %v and %d%% flaky; topics %v; retries %+v",
		p.instances, p.subscriptions, p.keys, p.rejected, p.before, p.later, p.after, p.handling, p.flaky, p.topics, p.retries)
}

func drawRetryPlan(seed uint64) *retryPlan {
	d := newDice(seed)
	p := &retryPlan{
		seed: seed, instances: d.between(1, 3), subscriptions: d.between(1, 3), keys: oneOf(d, 3, 20, 60), rejected: 60, later: oneOf(d, 10, 60, 150),
		before: oneOf(d, "default", "ordered", "unordered"), after: oneOf(d, "default", "ordered", "holding", "latest"),
		handling: oneOf(d, 0, 20*time.Millisecond, 400*time.Millisecond), flaky: oneOf(d, 0, 20),
	}
	for range d.between(1, 4) {
		p.retries = append(p.retries, plannedRetry{
			at: d.upTo(trafficTime / 2), latency: oneOf(d, 0, 20*time.Millisecond, 300*time.Millisecond), byID: d.percent(30),
			ending: oneOf(d, "completes", "completes", "crashes", "is cancelled"), call: d.between(10, 60),
		})
	}
	p.topics = []string{"price"}
	if d.percent(30) {
		p.topics = append(p.topics, "discount", "surcharge")
		p.subscriptions = 1
		p.after = "default"
	}
	return p
}

func orderOptions(order string) []subscribe.Option {
	return map[string][]subscribe.Option{
		"ordered":   {subscribe.Ordered()},
		"unordered": {subscribe.Unordered()},
		"holding":   {subscribe.Ordered(), subscribe.HoldOnFailure()},
		"latest":    {subscribe.Ordered(), subscribe.LatestOnly()},
	}[order]
}

// priceChange has a Number that grows with each change.
type priceChange struct {
	Key    string
	Number int
}

type subscribedKey struct{ subscription, key string }

// retryWorld runs a retryPlan.
type retryWorld struct {
	*report
	*retryPlan

	store *memstore.Store
	queue *memqueue.Queue

	mu        sync.Mutex
	dice      dice
	settling  bool           // no attempt fails any more
	published map[string]int // the last number of each key
	prices    map[subscribedKey]int
}

func simulateRetries(ctx context.Context, plan *retryPlan, r *report) {
	r.epoch = time.Now()
	w := &retryWorld{
		report: r, retryPlan: plan, store: memstore.New(memstore.Config{}), queue: memqueue.New(memqueue.Config{}), dice: newDice(^plan.seed),
		published: map[string]int{}, prices: map[subscribedKey]int{},
	}
	bad := w.deploy(ctx, plan.before, func(string, priceChange) error { return subscribe.Reject(errors.New("a bad release")) })
	w.publish(ctx, bad, 1, plan.rejected, time.Second)
	time.Sleep(5 * time.Second)
	w.stop(ctx, bad)

	good := w.deploy(ctx, plan.after, w.setPrice)
	var operators sync.WaitGroup
	for _, retry := range plan.retries {
		operators.Go(func() { w.retry(ctx, retry) })
	}
	w.publish(ctx, good, 1+plan.rejected, plan.later, trafficTime)
	operators.Wait()
	w.mu.Lock()
	w.settling = true
	w.mu.Unlock()
	time.Sleep(2*reservation.Lease + time.Second)
	for _, rec := range w.store.Records(storage.Inbox) {
		if rec.Reserved() {
			w.violate(lateArrival, "an interrupted retry still blocks key %s", rec.Key)
		}
	}
	for range 2 { // the first may meet messages that are running
		w.retry(ctx, plannedRetry{ending: "completes"})
		time.Sleep(5*time.Second + time.Duration((plan.rejected+plan.later)*plan.subscriptions)*plan.handling)
	}
	w.stop(ctx, good)
	w.check()
}

func (w *retryWorld) deploy(ctx context.Context, order string, handle func(subscription string, change priceChange) error) (buses []*cap.Bus) {
	for range w.instances {
		opts := cap.Options{
			Storage: w.store, Transport: w.queue, Registry: &subscribe.Registry{}, DefaultGroupName: "shop", Logger: slog.New(slog.DiscardHandler),
			FailedRetryInterval: 2 * time.Second, ImmediateRetries: -1,
		}
		for i := range w.subscriptions {
			name := "prices-" + strconv.Itoa(i)
			handler := func(_ context.Context, change priceChange) error { return handle(name, change) }
			for _, topic := range w.topics {
				opts.Subscriptions = append(opts.Subscriptions, subscribe.To(topic, handler, append(orderOptions(order), subscribe.Name(name+"-"+topic))...))
			}
		}
		bus, err := cap.New(opts)
		if err == nil {
			err = bus.Start(ctx)
		}
		if err != nil {
			panic(err)
		}
		buses = append(buses, bus)
	}
	return buses
}

func (w *retryWorld) stop(ctx context.Context, buses []*cap.Bus) {
	for _, bus := range buses {
		w.expectNoError("stop", bus.Stop(ctx))
	}
}

// roll draws from the shared dice.
func roll[T any](w *retryWorld, draw func(dice) T) T {
	w.mu.Lock()
	defer w.mu.Unlock()
	return draw(w.dice)
}

func (w *retryWorld) publish(ctx context.Context, buses []*cap.Bus, first, count int, within time.Duration) {
	for number := first; number < first+count; number++ {
		key := "k" + strconv.Itoa(roll(w, func(d dice) int { return d.IntN(w.keys) }))
		w.published[key] = number
		topic := w.topics[number%len(w.topics)]
		w.expectNoError("publish", buses[number%len(buses)].Publish(ctx, cap.NoTx, topic, priceChange{key, number}, cap.WithKey(key)))
		time.Sleep(within / time.Duration(count))
	}
}

func (w *retryWorld) setPrice(subscription string, change priceChange) error {
	time.Sleep(roll(w, func(d dice) time.Duration { return d.upTo(w.handling) }))
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.settling && w.dice.percent(w.flaky) {
		return oneOf(w.dice, errors.New("flaky"), subscribe.Reject(errors.New("flaky")))
	}
	key := subscribedKey{subscription, change.Key}
	w.tracef("%v is set to %d", key, change.Number)
	if w.prices[key] >= change.Number {
		w.violate(inversion, "change %d of %v has overwritten change %d", change.Number, key, w.prices[key])
	}
	w.prices[key] = change.Number
	return nil
}

func (w *retryWorld) retry(ctx context.Context, plan plannedRetry) {
	time.Sleep(plan.at)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	calls := 0
	op, err := operator.New(faultstore.Wrap(w.store, faultstore.Hooks{Before: func(context.Context, faultstore.Call) error {
		time.Sleep(roll(w, func(d dice) time.Duration { return d.upTo(plan.latency) }))
		w.mu.Lock()
		defer w.mu.Unlock()
		calls++
		switch {
		case calls < plan.call:
		case plan.ending == "crashes":
			return errKilled
		case plan.ending == "is cancelled":
			cancel()
		}
		return nil
	}}), operator.Config{})
	w.expectNoError("make an operator", err)
	var r operator.Result
	if plan.byID {
		r, err = op.Retry(ctx, operator.Received, w.someFailedRows()...)
	} else {
		r, err = op.RetryMatching(ctx, operator.Filter{Box: operator.Received}, operator.Bulk{})
	}
	w.tracef("retry %+v: %d done, %d overtaken, %d changed, %v", plan, r.Done, r.Overtaken, r.Changed, err)
	if plan.ending == "completes" {
		w.expectNoError("retry", err)
	}
}

func (w *retryWorld) someFailedRows() (ids []string) {
	for _, rec := range w.store.Records(storage.Inbox) {
		if rec.State() == storage.StateFailed && roll(w, func(d dice) bool { return d.percent(50) }) {
			ids = append(ids, rec.ID.String())
		}
	}
	return ids
}

// check wants each key's last value, because nothing can have overtaken that.
func (w *retryWorld) check() {
	for key, last := range w.published {
		for i := range w.subscriptions {
			if got := w.prices[subscribedKey{"prices-" + strconv.Itoa(i), key}]; got != last {
				w.violate(lostMessage, "key %s ends with change %d instead of %d in subscription %d", key, got, last, i)
			}
		}
	}
}
