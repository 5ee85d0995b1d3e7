package adopting

import (
	"context"
	"slices"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// It follows "From several queues to one order" in docs/adopting.md.
func TestSeveralQueuesBecomeOneOrder(t *testing.T) {
	t.Parallel()
	r := newRabbit(t)
	j := new(harness.Journal)
	store := harness.NewStore(t, "postgres")
	events := []string{"created", "updated", "deleted"}
	routes := map[string]rabbitmq.Route{}
	for _, event := range events {
		routes[event] = rabbitmq.Route{Exchange: r.declare(event), Key: "key"}
	}
	start := func(groupOf func(event string) string) *cap.Bus {
		queues := map[string]string{}
		var subs []subscribe.Subscription
		for _, event := range events {
			group := groupOf(event)
			queues[group+".v1"] = routes[group].Exchange // declare gives a queue the name of its exchange
			handle := func(ctx context.Context, product string) error { return j.Handle(ctx, event+" "+product) }
			subs = append(subs, subscribe.To(event, handle, subscribe.Group(group), subscribe.Sequential(group+" order")))
		}
		tr := closing(t, rabbitmq.New(rabbitmq.Config{URL: r.url, Queue: rabbitmq.AsIs, Queues: queues, Routes: routes}))
		bus := harness.StartBus(t, store, tr, harness.WithSubscriptions(subs...))
		testwait.Eventually(t, "the service is healthy", func() bool { return bus.Health(t.Context()).OK })
		return bus
	}
	publish := func(products []string) (sent []string) {
		for _, product := range products {
			for _, event := range events {
				r.put(routes[event].Exchange, "key", "", product)
				sent = append(sent, event+" "+product)
			}
		}
		return sent
	}

	bus := start(func(event string) string { return event })
	before := publish(numbers(0, 10))
	j.WaitExactly(t, store.DB(), before)
	op, err := bus.Operator()
	harness.Must(t, err)
	stopAndRemove := func(groups ...string) {
		harness.Stop(t, bus)
		for _, group := range groups {
			_, err := op.RemoveSubscription(t.Context(), operator.SubscriptionID{Group: group, Subscriber: group + " order"}, operator.RemoveOptions{})
			harness.Must(t, err)
			_, err = r.QueueDelete(routes[group].Exchange, false, false, false)
			harness.Must(t, err)
		}
	}
	stopAndRemove(events[1:]...)

	bus = start(func(string) string { return events[0] })
	after := publish(numbers(10, 40))
	j.WaitExactly(t, store.DB(), slices.Concat(before, after))
	if got := j.Entries()[len(before):]; !slices.Equal(got, after) {
		t.Errorf("handled %q, want %q", got, after)
	}

	// A rollback follows, and then another attempt.
	stopAndRemove(events[0])
	for _, event := range events {
		r.declare(event)
	}
	bus = start(func(event string) string { return event })
	all := slices.Concat(before, after, publish(numbers(40, 45)))
	j.WaitExactly(t, store.DB(), all)
	stopAndRemove(events[1:]...)
	start(func(string) string { return events[0] })
	j.WaitExactly(t, store.DB(), slices.Concat(all, publish(numbers(45, 50))))
}
