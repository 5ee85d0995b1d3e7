package modules

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/modules/shop"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

const (
	cents           = 100
	ordersEachPhase = 40
)

// service is a database, and the bus that has run on it last.
type service struct {
	name  string
	store *gormstore.Store
	bus   *cap.Bus
}

// system knows which service has each module.
type system struct {
	t      *testing.T
	broker broker
	placed []string

	shop, billing, shipping *service
}

// TestModulesMoveOutWithoutALossOrARepeat moves one module out of a program on memqueue, and then another out of
// that program on the broker.
func TestModulesMoveOutWithoutALossOrARepeat(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, newBroker := range map[string]func(*testing.T) broker{"rabbitmq": rabbitMQ, "nats": jetStream} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &system{t: t, broker: newBroker(t)}
			s.shop = s.newService("shop")
			s.billing = s.shop
			s.shipping = s.shop
			s.start(s.shop, memqueue.New(memqueue.Config{}), shop.Orders, shop.Billing, shop.Shipping)
			s.placeOrders()
			s.placeDelayedOrder("delayed") // a module that stays may keep its delayed messages

			s.drainAndStop("billing")
			s.billing = s.moveOut("billing", shop.Billing, "billing.charges")
			s.start(s.shop, s.broker.connect(), shop.Orders, shop.Shipping)
			s.unsubscribe(operator.RemoveOptions{KeepQueue: true}, "billing", "order.placed")
			s.sendDelayedOrder("delayed")
			s.placeOrders()

			s.drainAndStop("shipping")
			s.shipping = s.moveOut("shipping", shop.Shipping, "shipping.parcels")
			s.start(s.shop, s.broker.connect(), shop.Orders)
			s.placeOrders()
			s.awaitOrders() // so the new service reads the queue, which protects it from a forgotten --keep-queue
			s.unsubscribe(operator.RemoveOptions{}, "shipping", "order.placed", "order.paid")
			s.placeOrders()

			s.awaitOrders()
			s.wantOneEffectEach()
			s.wantNothingToReport()
		})
	}
}

func (s *system) newService(name string) *service {
	return &service{name: name, store: harness.NewStore(s.t, "postgres")}
}

func (s *system) start(svc *service, tr transport.Transport, modules ...shop.Module) {
	s.t.Helper()
	subs, err := shop.Assemble(s.t.Context(), svc.store.ContextSQLDB(), modules...)
	harness.Must(s.t, err)
	svc.bus = harness.StartBus(s.t, svc.store, tr, harness.WithSubscriptions(subs...), func(o *cap.Options) {
		o.DefaultGroupName = svc.name
		o.Version = s.broker.version
	})
}

func (s *system) operator(svc *service) *operator.Operator {
	s.t.Helper()
	op, err := svc.bus.Operator()
	harness.Must(s.t, err)
	return op
}

func (s *system) placeOrders() {
	s.t.Helper()
	for range ordersEachPhase {
		order := shop.Order{ID: fmt.Sprint("order-", len(s.placed)), Cents: cents}
		harness.Must(s.t, shop.PlaceOrder(s.t.Context(), s.shop.bus, s.shop.store.ContextSQLDB(), order))
		s.placed = append(s.placed, order.ID)
	}
}

func (s *system) placeDelayedOrder(id string) {
	s.t.Helper()
	harness.Must(s.t, s.shop.store.DB().Exec("INSERT INTO orders.orders (id) VALUES (?)", id).Error)
	harness.Must(s.t, s.shop.bus.Publish(s.t.Context(), cap.NoTx, "order.placed", shop.Order{ID: id, Cents: cents}, cap.WithDelay(24*time.Hour)))
}

func (s *system) sendDelayedOrder(id string) {
	s.t.Helper()
	delayed := operator.Filter{Box: operator.Published, States: []operator.State{operator.Delayed}}
	res, err := s.operator(s.shop).RunNowMatching(s.t.Context(), delayed, operator.Bulk{})
	if err != nil || res.Done != 1 {
		s.t.Fatalf("run now: %+v, %v", res, err)
	}
	s.placed = append(s.placed, id)
}

// isDrained reports whether gocap stats shows no message of the service, except delayed ones.
func (s *system) isDrained(svc *service) bool {
	s.t.Helper()
	stats, err := s.operator(svc).Stats(s.t.Context())
	harness.Must(s.t, err)
	hasMessages := func(b operator.Backlog) bool { return b.Scheduled.Count+b.Retrying.Count+b.Failed.Count > 0 }
	return !hasMessages(stats.Outbox) && !slices.ContainsFunc(stats.Groups, func(g operator.GroupStats) bool { return hasMessages(g.Backlog) })
}

func (s *system) queueIsEmpty(group string) bool {
	s.t.Helper()
	counter, _ := transport.As[transport.BacklogCounter](s.shop.bus.Options().Transport)
	waiting, err := counter.Backlog(s.t.Context(), transport.Source{Group: group + "." + s.broker.version})
	harness.Must(s.t, err)
	return waiting == 0
}

// awaitOrders waits until every order has passed all modules, and no service has a message left.
func (s *system) awaitOrders() {
	s.t.Helper()
	testwait.Eventually(s.t, "all orders are paid and released", func() bool {
		paid := harness.Int(s.t, s.shop.store.DB(), "SELECT count(*) FROM orders.orders WHERE paid_cents > 0")
		released := harness.Int(s.t, s.shipping.store.DB(), "SELECT count(DISTINCT order_id) FROM shipping.parcels WHERE released")
		return paid == len(s.placed) && released == len(s.placed)
	})
	testwait.Eventually(s.t, "all services are drained", func() bool {
		return s.isDrained(s.shop) && s.isDrained(s.billing) && s.isDrained(s.shipping)
	})
}

// drainAndStop is steps 1 and 2. No order is placed until the move has ended.
func (s *system) drainAndStop(group string) {
	s.t.Helper()
	s.awaitOrders()
	testwait.Eventually(s.t, "the module's queue is empty", func() bool { return s.queueIsEmpty(group) })
	harness.Stop(s.t, s.shop.bus)
	if !s.isDrained(s.shop) || !s.queueIsEmpty(group) {
		s.t.Fatal("messages are left after the stop")
	}
}

// moveOut is steps 3 and 4. It moves only the module's own table.
func (s *system) moveOut(name string, module shop.Module, table string) *service {
	s.t.Helper()
	svc := s.newService(name)
	_, err := module(s.t.Context(), svc.store.ContextSQLDB())
	harness.Must(s.t, err)
	rows := harness.Strings(s.t, s.shop.store.DB(), "SELECT json_agg(r)::text FROM "+table+" r")[0]
	harness.Must(s.t, svc.store.DB().Exec("INSERT INTO "+table+" SELECT * FROM json_populate_recordset(NULL::"+table+", ?::json)", rows).Error)
	harness.Must(s.t, s.shop.store.DB().Exec("DROP TABLE "+table).Error)
	s.start(svc, s.broker.connect(), module)
	return svc
}

// unsubscribe removes a group's subscriptions from the shop's tables, and waits until the shop has dealt with the
// group's bindings. It must leave those of the new service alone.
func (s *system) unsubscribe(opts operator.RemoveOptions, group string, names ...string) {
	s.t.Helper()
	for _, name := range names {
		id := operator.SubscriptionID{Group: group, Subscriber: name}
		removal, err := s.operator(s.shop).RemoveSubscription(s.t.Context(), id, opts)
		if err != nil || removal.Done != 0 || opts.KeepQueue && len(removal.Queues) != 0 {
			s.t.Fatalf("the removal must neither give up a message nor name a queue to delete: %+v, %v", removal, err)
		}
	}
	testwait.Eventually(s.t, "the shop has dealt with the bindings", func() bool {
		groups, err := groupdef.All(s.t.Context(), s.shop.store)
		harness.Must(s.t, err)
		return !slices.ContainsFunc(groups, func(g *groupdef.Group) bool { return len(g.Unneeded) > 0 })
	})
}

func (s *system) wantOneEffectEach() {
	s.t.Helper()
	harness.SameElements(s.t, harness.Strings(s.t, s.shop.store.DB(), "SELECT id FROM orders.orders WHERE paid_cents = ?", cents), s.placed)
	harness.SameElements(s.t, harness.Strings(s.t, s.billing.store.DB(), "SELECT order_id FROM billing.charges"), s.placed)
	harness.SameElements(s.t, harness.Strings(s.t, s.shipping.store.DB(), "SELECT order_id FROM shipping.parcels"), s.placed)
}

// wantNothingToReport checks that the move leaves an operator nothing to do.
func (s *system) wantNothingToReport() {
	s.t.Helper()
	for _, svc := range []*service{s.shop, s.billing, s.shipping} {
		stats, err := s.operator(svc).Stats(s.t.Context())
		harness.Must(s.t, err)
		unserved, err := s.operator(svc).UnservedGroups(s.t.Context(), stats)
		harness.Must(s.t, err)
		if health := svc.bus.Health(s.t.Context()); !health.OK || len(stats.Absent)+len(unserved) > 0 {
			s.t.Errorf("%s: health %+v, absent subscriptions %v, groups without an instance %v", svc.name, health, stats.Absent, unserved)
		}
	}
}
