package brokers

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// roles starts instances of one group that have the same tables, and each its own connection to the broker.
type roles struct {
	broker        matrixTransport
	addr, version string
	store         *memstore.Store
}

func eachBroker(t *testing.T, names []string, test func(t *testing.T, r roles)) {
	t.Helper()
	testenv.Slow(t)
	for _, broker := range matrixTransports() {
		if !slices.Contains(names, broker.name) {
			continue
		}
		t.Run(broker.name, func(t *testing.T) {
			t.Parallel()
			if broker.name != "rabbitmq" && broker.name != "sqlqueue" {
				testenv.Full(t)
			}
			version := uniqueName()
			test(t, roles{broker, broker.place(t, version), version, newStore()})
		})
	}
}

func (r roles) start(t *testing.T, subs ...subscribe.Subscription) *cap.Bus {
	t.Helper()
	tr, end, err := r.broker.open(r.addr, r.version)
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, end()) })
	return harness.StartBus(t, r.store, tr, harness.WithSubscriptions(subs...), func(o *cap.Options) {
		o.Version = r.version
		o.DefaultGroupName = matrixGroup
	})
}

func (r roles) remove(t *testing.T, name string) operator.Removal {
	t.Helper()
	op, err := operator.New(r.store, operator.Config{})
	harness.Must(t, err)
	removal, err := op.RemoveSubscription(t.Context(), operator.SubscriptionID{Group: matrixGroup, Subscriber: name}, operator.RemoveOptions{})
	harness.Must(t, err)
	return removal
}

// awaitUnbinding returns when no instance is going to call Unbind.
func (r roles) awaitUnbinding(t *testing.T) {
	t.Helper()
	testwait.Eventually(t, "no topic is left to unbind", func() bool {
		groups, err := groupdef.All(t.Context(), r.store)
		harness.Must(t, err)
		return !slices.ContainsFunc(groups, func(g *groupdef.Group) bool { return len(g.Unneeded) > 0 })
	})
}

func (r roles) rowsOf(topic string) (n int) {
	for _, rec := range r.store.Records(storage.Inbox) {
		if rec.Topic == topic {
			n++
		}
	}
	return n
}

func publishInOrder(t *testing.T, bus *cap.Bus, topic string, n int) (bodies []string) {
	t.Helper()
	for i := range n {
		bodies = append(bodies, strconv.Itoa(i))
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, topic, bodies[i], cap.WithKey("k")))
	}
	return bodies
}

func TestSubscriptionWithoutAnInstanceMissesNothing(t *testing.T) {
	t.Parallel()
	brokers := []string{"rabbitmq", "sqlqueue", "sqlqueue-mariadb", "kafka", "nats", "redis"}
	eachBroker(t, brokers, func(t *testing.T, r roles) {
		t.Helper()
		for _, c := range []struct {
			name, audited, charged string
			web, worker            []subscribe.Option
		}{
			{name: "no common topic", audited: "visit.begun", charged: "visit.billed"},
			{name: "default order", audited: "order.*", charged: "order.placed"},
			{"only the worker orders", "cart.*", "cart.paid", []subscribe.Option{subscribe.Unordered()}, []subscribe.Option{subscribe.Ordered()}},
		} {
			r.store = newStore()
			var audited, charged harness.Journal
			audit, charge := subscribe.To(c.audited, audited.Handle, c.web...), subscribe.To(c.charged, charged.Handle, c.worker...)
			web := r.start(t, audit)
			harness.Stop(t, r.start(t, audit, charge))

			want := publishInOrder(t, web, c.charged, 10)
			if transport.Match(c.audited, c.charged) {
				audited.WaitFor(t, want)
				harness.WantNote(t, web, "has no instance, and 10 of its messages wait")
			}
			if h := harness.Health(t.Context(), t, web); !h.OK {
				t.Errorf("%s: without the worker, Health reports %q", c.name, h.Reasons)
			}

			worker := r.start(t, audit, charge)
			charged.WaitFor(t, want)
			harness.Stop(t, worker)
			harness.Stop(t, web)
			if got := charged.Entries(); !slices.Equal(got, want) {
				t.Errorf("%s: the worker has handled %q", c.name, got)
			}
		}
	})
}

func TestRemovedTopicIsDropped(t *testing.T) {
	t.Parallel()
	eachBroker(t, []string{"rabbitmq", "sqlqueue", "sqlqueue-mariadb", "nats"}, func(t *testing.T, r roles) {
		t.Helper()
		var placed, paid harness.Journal
		kept, dropped := subscribe.To("order.placed", placed.Handle), subscribe.To("order.paid", paid.Handle)
		old, bus := r.start(t, kept, dropped), r.start(t, kept)
		op, err := bus.Operator()
		harness.Must(t, err)
		id := operator.SubscriptionID{Group: matrixGroup, Subscriber: "order.paid"}
		if _, err := op.RemoveSubscription(t.Context(), id, operator.RemoveOptions{}); !errors.Is(err, operator.ErrSubscriptionRuns) {
			t.Fatalf("while an instance has the subscription: %v", err)
		}
		harness.Stop(t, old)
		publishInOrder(t, bus, "order.paid", 3)
		testwait.Eventually(t, "the messages wait", func() bool { return r.rowsOf("order.paid") == 3 })

		if removal := r.remove(t, "order.paid"); removal.Done != 3 || len(removal.Queues) > 0 {
			t.Fatalf("the removal is %+v", removal)
		}
		r.awaitUnbinding(t)
		publishInOrder(t, bus, "order.paid", 1)
		placed.WaitFor(t, publishInOrder(t, bus, "order.placed", 1)) // its key puts it behind the other
		if n := r.rowsOf("order.paid"); n != 3 {
			t.Errorf("the inbox has %d rows of the removed topic, want 3", n)
		}
		if h := harness.Health(t.Context(), t, bus); !h.OK {
			t.Errorf("after the removal, Health reports %q", h.Reasons)
		}

		r.start(t, kept, dropped)
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.paid", "returned", cap.WithKey("k")))
		paid.Wait(t, 1)
		paid.Exactly(t, []string{"returned"})
	})
}

func TestLastRemovalDescribesTheQueue(t *testing.T) {
	t.Parallel()
	eachBroker(t, []string{"rabbitmq", "sqlqueue", "kafka", "nats", "redis"}, func(t *testing.T, r roles) {
		t.Helper()
		var handled harness.Journal
		other := subscribe.To("order.placed", handled.Handle, subscribe.Group("other"))
		harness.Stop(t, r.start(t, subscribe.To("order.paid", handled.Handle), other))
		bus := r.start(t, other)

		removal := r.remove(t, "order.paid")
		if len(removal.Queues) != 1 {
			t.Fatalf("the removal is %+v", removal)
		}
		queue := removal.Queues[0]
		t.Log(queue.Delete)
		if queue.Assumed || !slices.ContainsFunc(queue.Delete, func(command string) bool { return strings.Contains(command, queue.Name) }) {
			t.Errorf("the queue is %+v", queue)
		}
		routes := bus.Options().Transport.Traits().Routing
		if queue.KeepsFilling == routes || slices.Contains(removal.Unbound, "order.paid") != routes {
			t.Errorf("the removal is %+v", removal)
		}
		r.awaitUnbinding(t)
		if routes {
			publishInOrder(t, bus, "order.paid", 1)
			testwait.Eventually(t, "the topic is unroutable", func() bool {
				return slices.ContainsFunc(r.store.Records(storage.Outbox), func(rec *storage.Record) bool { return lasterror.Unroutable.Is(rec.LastError) })
			})
		}
	})
}
