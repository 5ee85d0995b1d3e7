package capshard_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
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
		plain.Subscriptions = append([]subscribe.Subscription{subscribe.To("dropped", s.handle, subscribe.Group("ended"))}, kept...)
		bus, err := cap.New(plain)
		must(t, err)
		must(t, bus.Start(t.Context()))
		must(t, bus.Stop(t.Context()))

		s.start(kept...)
		op, err := bus.Operator()
		must(t, err)
		for _, id := range []operator.SubscriptionID{{Group: "test.broadcast", Subscriber: "price"}, {Group: "ended", Subscriber: "dropped"}} {
			_, err := op.RemoveSubscription(t.Context(), id, operator.RemoveOptions{})
			must(t, err)
		}
		s.want(time.Minute, "unbind ended.v1[dropped]")
	})
}

// Neither a shard that was added later nor the function that finds the shard knows the removed topic.
func TestRemovedTopicReachesNoInbox(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.cfg.Options.Transport = unbindingBroker{memqueue.New(memqueue.Config{Linger: time.Hour}), s}
		later := s.cfg.Shards["b"]
		delete(s.cfg.Shards, "b")
		kept := subscribe.To("order", s.handle)
		s.start(kept, subscribe.To("dropped", s.handle))
		must(t, s.Stop(t.Context()))
		op, err := operator.New(s.cfg.Shards["a"], operator.Config{})
		must(t, err)
		_, err = op.RemoveSubscription(t.Context(), operator.SubscriptionID{Group: "test", Subscriber: "dropped"}, operator.RemoveOptions{})
		must(t, err)

		s.cfg.Shards["b"] = later
		s.start(kept)
		for _, tenant := range []string{"a", "b", "unknown"} {
			must(t, s.Home().Publish(cap.ContextWithTenant(t.Context(), tenant), cap.NoTx, "dropped", "1", cap.WithKey("k")))
		}
		s.publish("a", "2", cap.WithKey("k"))
		s.want(time.Minute, "a:2")
		for _, store := range []storage.Storage{s.cfg.Options.Storage, s.cfg.Shards["a"], later} {
			l, err := store.List(t.Context(), storage.Filter{Box: storage.Inbox, Topic: "dropped"}, storage.Page{Limit: 10})
			if err != nil || len(l.Rows) > 0 {
				t.Errorf("an inbox has %d rows of the topic, %v", len(l.Rows), err)
			}
		}
	})
}
