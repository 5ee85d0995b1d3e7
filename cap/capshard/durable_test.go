package capshard_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestSubscriptionWithoutAnInstanceCollectsInItsShard(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		web := newService(t)
		web.cfg.Options.Transport = unbindingBroker{memqueue.New(memqueue.Config{Linger: time.Hour}), web}
		worker := web.process()
		worker.cfg.Options.Transport = web.cfg.Options.Transport
		audit, charge := subscribe.To("#", web.handle), subscribe.To("order", worker.handle)
		worker.start(audit, charge)
		must(t, worker.Stop(t.Context()))
		web.start(audit)
		web.publish("b", "1", cap.WithKey("k"))
		pass(5 * time.Second)
		web.down.Store(true)
		web.publish("b", "2", cap.WithKey("k"))
		pass(5 * time.Second)
		web.publish("b", "3", cap.WithKey("k"))
		pass(24 * time.Minute)
		web.down.Store(false)
		pass(40 * time.Second)
		web.publish("b", "4", cap.WithKey("k"))
		pass(10 * time.Minute)
		worker.start(audit, charge)
		worker.want(time.Minute, "b:1", "b:2", "b:3", "b:4")
	})
}

// competingBroker keeps the order of keys only for an ordered source, and counts the receivers that have none.
type competingBroker struct {
	unbindingBroker

	competing *atomic.Int64
}

func (b competingBroker) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	src.KeepsKeys = nil
	if !src.Ordered {
		b.competing.Add(1)
		defer b.competing.Add(-1)
	}
	return b.Queue.Receive(ctx, src, deliver)
}

func TestUnorderedRoleKeepsTheOrderOfAnotherRole(t *testing.T) {
	t.Parallel()
	for name, order := range map[string][]subscribe.Option{"default order": nil, "Ordered": {subscribe.Ordered()}} {
		for _, webIsFirst := range []bool{true, false} {
			for _, brokerKeepsKeys := range []bool{true, false} {
				t.Run(fmt.Sprintf("%s, web is first: %t, broker keeps keys: %t", name, webIsFirst, brokerKeepsKeys), func(t *testing.T) {
					t.Parallel()
					synctest.Test(t, func(t *testing.T) { testOrderOfAnotherRole(t, order, webIsFirst, brokerKeepsKeys) })
				})
			}
		}
	}
}

func testOrderOfAnotherRole(t *testing.T, order []subscribe.Option, webIsFirst, brokerKeepsKeys bool) {
	t.Helper()
	web := newService(t)
	broker := competingBroker{unbindingBroker{memqueue.New(memqueue.Config{Linger: time.Hour}), web}, new(atomic.Int64)}
	web.cfg.Options.Transport = broker
	if brokerKeepsKeys {
		web.cfg.Options.Transport = broker.unbindingBroker
	}
	worker := web.process()
	worker.cfg.Options.Transport = web.cfg.Options.Transport
	audit, charge := subscribe.To("#", web.handle, subscribe.Unordered()), subscribe.To("order", worker.handle, order...)
	if webIsFirst {
		web.start(audit)
	}
	worker.start(audit, charge)
	must(t, worker.Stop(t.Context()))
	if !webIsFirst {
		web.start(audit)
	}

	web.publish("new", "1", cap.WithKey("k")) // it has no shard, and fails in the home inbox
	pass(5 * time.Minute)
	web.directory.Store("new", "b")
	web.publish("new", "2", cap.WithKey("k"))
	web.publish("b", "other key", cap.WithKey("l"))
	web.want(time.Minute, "b:other key")
	if n := broker.competing.Load(); n != 0 {
		t.Errorf("%d receivers keep no order", n)
	}
	operators, err := web.Operators()
	must(t, err)
	_, err = operators[0].Retry(t.Context(), storage.Inbox, web.homeRows(storage.StateFailed).Rows[0].ID.String())
	must(t, err)
	pass(time.Minute)
	worker.start(audit, charge)
	pass(time.Minute)
	worker.handled = slices.DeleteFunc(worker.handled, func(text string) bool { return text == "b:other key" })
	worker.want(0, "b:1", "b:2")
}

func TestUnorderedGroupLetsAKeyPassAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.start(subscribe.To("order", s.handle, subscribe.Unordered()))
		s.down.Store(true)
		s.publish("b", "late", cap.WithKey("k"))
		s.publish("a", "1", cap.WithKey("k"))
		s.want(3*time.Second, "a:1")
		s.down.Store(false)
		s.want(2*time.Minute, "b:late")
	})
}
