package capshard_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// unbindingBroker notes each Unbind among what a service has handled.
type unbindingBroker struct {
	*memqueue.Queue

	service *service
}

func (b unbindingBroker) Traits() transport.Traits {
	traits := b.Queue.Traits()
	traits.LocalQueue = ""
	return traits
}

func (b unbindingBroker) Unbind(_ context.Context, group string, topics ...string) error {
	b.service.mu.Lock()
	defer b.service.mu.Unlock()
	b.service.handled = append(b.service.handled, fmt.Sprint("unbind ", group, topics))
	return nil
}

// A database that has become a shard still defines the broadcasts, which the home bus serves now.
func TestRemovalInAShardKeepsTheBindingsOfTheHomeBus(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.cfg.Options.Transport = unbindingBroker{memqueue.New(memqueue.Config{}), s}
		kept := []subscribe.Subscription{subscribe.To("order", s.handle), subscribe.To("price", s.handle, subscribe.Broadcast(func(context.Context) {}))}
		plain := s.cfg.Options
		plain.Storage = s.cfg.Shards["a"]
		plain.Subscriptions = append([]subscribe.Subscription{subscribe.To("dropped", s.handle)}, kept...)
		bus, err := cap.New(plain)
		must(t, err)
		must(t, bus.Start(t.Context()))
		must(t, bus.Stop(t.Context()))

		s.start(kept...)
		op, err := bus.Operator()
		must(t, err)
		for _, id := range []operator.SubscriptionID{{Group: "test.broadcast", Subscriber: "price"}, {Group: "test", Subscriber: "dropped"}} {
			_, err := op.RemoveSubscription(t.Context(), id, operator.RemoveOptions{})
			must(t, err)
		}
		s.want(time.Minute, "unbind test.v1[dropped]")
	})
}
