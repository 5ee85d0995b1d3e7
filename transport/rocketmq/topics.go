package rocketmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport/internal/broker"
)

// require returns a placement with at least one broker. It creates the transport's own topics.
func (t *Transport) require(ctx context.Context, topic string) (placement, error) {
	found, err := t.directory.find(ctx, topic)
	if err != nil || len(found.brokers) > 0 {
		return found, err
	}
	masters, err := t.directory.masters(ctx)
	behindProxy := remoting.Is(err, remoting.NotSupported, remoting.NoPermission)
	switch {
	case behindProxy && len(found.keys) == 0:
		return found, setupErrorf("the proxy knows no topic %s, and cannot create it; create it with the message type NORMAL", topic)
	case err != nil && !behindProxy:
		return found, err
	case len(masters) == 0:
		return found, errors.New("no broker is registered at the name servers")
	}
	// A broker may have registered since the first lookup, and creating would replace its topic's settings.
	if found, err = t.directory.find(ctx, topic); err != nil || len(found.brokers) > 0 {
		return found, err
	}
	if len(found.keys) == 0 {
		return t.create(ctx, topic, masters, nil)
	}
	// The topic has been deleted, or its brokers are down.
	own := slices.DeleteFunc(slices.Clone(masters), func(b remoting.Broker) bool {
		return !slices.ContainsFunc(found.keys, func(k brokerQueues) bool { return k.broker == b.Name })
	})
	if len(own) > 0 {
		return t.create(ctx, topic, own, found.keys)
	}
	unavailable := fmt.Sprintf("no broker of topic %s (%s) is available", topic, found.keys)
	if topic != t.patternsTopic() {
		return found, errors.New(unavailable)
	}
	// Patterns have no order, and each instance records its own again, so any broker can take them.
	created, err := t.create(ctx, topic, masters, found.keys)
	if err != nil {
		return found, fmt.Errorf("%s: %s", unavailable, err.Error()) // not wrapped, because the return of a broker ends it
	}
	return created, nil
}

func (t *Transport) create(ctx context.Context, topic string, masters []remoting.Broker, keys keyQueues) (placement, error) {
	queues := t.cfg.Queues
	if topic == t.patternsTopic() {
		queues = 1
	} else if topic != t.topic {
		return placement{}, setupErrorf("topic %s of Config.Routes does not exist; correct its name, or create it", topic)
	}
	remedy := fmt.Sprintf("create it with: mqadmin updateTopic -c CLUSTER -t %s -r %d -w %d", topic, queues, queues)
	for _, k := range keys {
		queues = max(queues, k.count)
	}
	for i, b := range masters {
		if b.Cluster != masters[0].Cluster {
			return placement{}, setupErrorf("topic %s does not exist, and the name servers have several clusters; %s", topic, remedy)
		}
		masters[i].WriteQueues = queues
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	errs := t.onEach(ctx, masters, func(conn *remoting.Conn, _ remoting.Broker) error { return conn.CreateTopic(ctx, topic, queues) })
	if err := cmp.Or(errs...); needsOperator(err) {
		return placement{}, fmt.Errorf("topic %s does not exist (%s): %w", topic, remedy, err)
	} else if err != nil {
		return placement{}, fmt.Errorf("create topic %s: %w", topic, err)
	}
	if len(keys) == 0 { // the brokers register one by one, and keys must not move meanwhile
		t.directory.storeFirst(ctx, topic, keys.with(masters))
	}
	for {
		t.directory.expire(topic)
		found, err := t.directory.find(ctx, topic)
		if err != nil || len(found.brokers) >= len(masters) {
			found.created = true
			return found, err
		}
		if err := broker.Sleep(ctx, 50*time.Millisecond); err != nil {
			return placement{}, fmt.Errorf("wait for new topic %s: %w", topic, err)
		}
	}
}
