package simulation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const wronglyOvertaken violationKind = "called overtaken without cause"

// The subscriptions of a repairPlan. The first two take the topic "placed", so they are no siblings of each other.
const (
	charge = "charge"
	mail   = "mail"
	paid   = "paid"
	ship   = "shipped"
)

// repairPlan has an operator repair the orders of a group with siblings. Each order has the messages placed, paid and shipped.
type repairPlan struct {
	instances   int
	latency     time.Duration // of a database call
	mailIsFirst bool          // so its row of a message has the lower seq
	orders      int
	byTopic     bool   // all orders are placed before one is paid
	paused      string // a subscription, or none
	wait        time.Duration

	// A withdrawal gives up or erases all that waits. Without a pause, charge has an open breaker.
	withdraws, erases, confirmed, byID bool
	// Otherwise charge rejects each order once, and is retried. waitsIn has the later subscription that fails until then.
	waitsIn []string
}

func (p *repairPlan) String() string { return fmt.Sprintf("%+v\n", *p) }

func drawRepairPlan(seed uint64) *repairPlan {
	d := newDice(seed)
	p := &repairPlan{
		instances: d.between(1, 3), latency: oneOf(d, 0, time.Millisecond, 30*time.Millisecond), mailIsFirst: d.percent(50),
		byTopic: d.percent(50), wait: time.Minute + d.upTo(5*time.Second), withdraws: seed%2 == 0,
	}
	if p.withdraws {
		p.orders = oneOf(d, 30, 300, 550) // a page of a change has 500 rows
		p.paused = oneOf(d, charge, mail, "")
		p.erases = d.percent(50)
		p.confirmed = d.percent(50)
		p.byID = d.percent(25)
		return p
	}
	p.orders = 8
	p.paused = oneOf(d, "", mail, paid, ship)
	for range p.orders {
		p.waitsIn = append(p.waitsIn, oneOf(d, "", paid, paid, ship))
	}
	return p
}

// repairWorld runs a repairPlan.
type repairWorld struct {
	*report
	*repairPlan

	operator *operator.Operator

	mu        sync.Mutex
	repaired  bool
	succeeded map[int][]string // the subscriptions, by order
}

func simulateRepairs(ctx context.Context, plan *repairPlan, r *report) {
	r.epoch = time.Now()
	w := &repairWorld{report: r, repairPlan: plan, succeeded: map[int][]string{}}
	store := memstore.New(memstore.Config{})
	slow := faultstore.Wrap(store, faultstore.Hooks{Before: func(ctx context.Context, _ faultstore.Call) error { return sleep(ctx, plan.latency) }})
	var err error
	if w.operator, err = operator.New(slow, operator.Config{}); err != nil {
		w.expectNoError("create the operator", err)
		return
	}
	queue := memqueue.New(memqueue.Config{})
	var bus *cap.Bus
	for range plan.instances {
		if bus, err = w.start(ctx, slow, queue); err != nil {
			w.expectNoError("start", err)
			return
		}
		defer func(bus *cap.Bus) { w.expectNoError("stop", bus.Stop(ctx)) }(bus)
	}
	id := operator.SubscriptionID{Group: defaultGroup, Subscriber: plan.paused}
	if plan.paused != "" {
		_, err := w.operator.PauseSubscription(ctx, id, operator.PauseOptions{})
		w.expectNoError("pause", err)
		time.Sleep(2 * pauseSync)
	}
	w.publish(ctx, bus)
	time.Sleep(plan.wait)
	check := w.retry
	if plan.withdraws {
		check = w.withdraw
	}
	checkEnd := check(ctx)
	if plan.paused != "" {
		_, err := w.operator.ResumeSubscription(ctx, id)
		w.expectNoError("resume", err)
	}
	time.Sleep(time.Minute)
	checkEnd()
}

func (w *repairWorld) start(ctx context.Context, store storage.Storage, queue *memqueue.Queue) (*cap.Bus, error) {
	var chargeOptions []subscribe.Option
	if w.withdraws && w.paused == "" {
		chargeOptions = append(chargeOptions, subscribe.CircuitBreaker(subscribe.BreakerConfig{}))
	}
	subs := []subscribe.Subscription{
		subscribe.To("placed", w.handler(charge), append(chargeOptions, subscribe.Name(charge))...),
		subscribe.To("placed", w.handler(mail), subscribe.Name(mail)),
		subscribe.To(paid, w.handler(paid)), subscribe.To(ship, w.handler(ship)),
	}
	if w.mailIsFirst {
		slices.Reverse(subs)
	}
	bus, err := cap.New(cap.Options{
		Storage: store, Transport: queue, Registry: &subscribe.Registry{}, Subscriptions: subs, DefaultGroupName: defaultGroup,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, err
	}
	return bus, bus.Start(ctx)
}

func (w *repairWorld) handler(name string) func(context.Context, int) error {
	return func(_ context.Context, order int) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		switch {
		case w.withdraws && w.paused == "" && name == charge:
			return errors.New("the gateway is down")
		case w.withdraws, w.repaired:
		case name == charge:
			return subscribe.Reject(errors.New("a bad release"))
		case name == w.waitsIn[order]:
			return subscribe.RetryAfter(time.Hour, errors.New("no such order"))
		}
		w.tracef("%s handles order %d", name, order)
		w.succeeded[order] = append(w.succeeded[order], name)
		return nil
	}
}

func (w *repairWorld) publish(ctx context.Context, bus *cap.Bus) {
	topics := []string{"placed", paid, ship}
	for i := range len(topics) * w.orders {
		topic := topics[i%len(topics)]
		order := i / len(topics)
		if w.byTopic {
			topic = topics[i/w.orders]
			order = i % w.orders
		}
		w.expectNoError("publish", bus.Publish(ctx, cap.NoTx, topic, order, cap.WithKey(fmt.Sprint(order))))
	}
	w.expectNoError("flush", bus.Flush(ctx))
}

// handled returns the subscriptions that have succeeded with an order, apart from those of its first message.
func (w *repairWorld) handled(order int, except ...string) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return filter(w.succeeded[order], func(name string) bool { return !slices.Contains(except, name) })
}

func (w *repairWorld) list(ctx context.Context, f operator.Filter) (all []*operator.Message) {
	for p := (operator.Page{Limit: storage.MaxPage, Oldest: true}); ; {
		l, err := w.operator.List(ctx, f, p)
		w.expectNoError("list", err)
		all = append(all, l.Messages...)
		if p.After = l.Next; p.After == "" {
			return all
		}
	}
}

// withdraw ends all that waits. Its result verifies that none of it has run.
func (w *repairWorld) withdraw(ctx context.Context) (checkEnd func()) {
	f := operator.Filter{Box: operator.Received, States: []operator.State{operator.Scheduled, operator.Retrying}}
	matching, named := w.operator.GiveUpMatching, w.operator.GiveUp
	if w.erases {
		matching, named = w.operator.EraseMatching, w.operator.Erase
	}
	counted, err := matching(ctx, f, operator.Bulk{DryRun: true})
	w.expectNoError("count", err)
	var result operator.Result
	switch {
	case w.byID:
		var ids []string
		for _, m := range w.list(ctx, f) {
			ids = append(ids, m.ID)
		}
		result, err = named(ctx, operator.Received, ids...)
	case w.confirmed:
		result, err = matching(ctx, f, operator.Bulk{Most: counted.Done, Through: counted.Through})
	default:
		result, err = matching(ctx, f, operator.Bulk{})
	}
	w.expectNoError("withdraw", errors.Join(err, result.Err()))
	if want := 3 * w.orders; counted.Done != want || result.Done != want {
		w.violate(ranWithdrawn, "%d messages were counted, and %d changed, want %d", counted.Done, result.Done, want)
	}
	unblocked := mail
	if w.paused == mail {
		unblocked = charge
	}
	return func() {
		for order := range w.orders {
			if ran := w.handled(order, unblocked); len(ran) > 0 {
				w.violate(ranWithdrawn, "%v have handled order %d", ran, order)
			}
		}
	}
}

// retry repairs charge. No later message is due without a pause or a blocker by now, so none "may have run".
func (w *repairWorld) retry(ctx context.Context) (checkEnd func()) {
	failed := w.list(ctx, operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}})
	if len(failed) != w.orders {
		w.violate(wronglyFailed, "%d messages have failed, want %d", len(failed), w.orders)
	}
	overtaken := map[string]bool{} // by key
	for order := range w.orders {
		overtaken[fmt.Sprint(order)] = len(w.handled(order, mail)) > 0
	}
	w.mu.Lock()
	w.repaired = true
	w.mu.Unlock()
	result, err := w.operator.RetryMatching(ctx, operator.Filter{Box: operator.Received, Subscriber: charge}, operator.Bulk{})
	w.expectNoError("retry", err)
	for _, m := range failed {
		switch i := slices.IndexFunc(result.Refusals, func(r operator.Refusal) bool { return r.ID == m.ID }); {
		case i >= 0 && !overtaken[m.Key]:
			w.violate(wronglyOvertaken, "order %s: %s", m.Key, result.Refusals[i].Why)
		case i < 0 && overtaken[m.Key]:
			w.violate(inversion, "order %s was retried after a later message", m.Key)
		}
	}
	_, err = w.operator.RunNowMatching(ctx, operator.Filter{Box: operator.Received, States: []operator.State{operator.Retrying}}, operator.Bulk{})
	w.expectNoError("run now", err)
	return func() {
		for order := range w.orders {
			want := []string{charge, paid, ship}
			if overtaken[fmt.Sprint(order)] {
				want = want[1:]
			}
			if got := w.handled(order, mail); !slices.Equal(got, want) {
				w.violate(inversion, "order %d was handled by %v, want %v", order, got, want)
			}
		}
	}
}
