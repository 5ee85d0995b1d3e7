package compare

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// siblings measures what the default order costs across the subscriptions of a group.
func siblings(o options) []scenario {
	const messages = 5000
	service := onRabbit(o, "siblings, 2 ms round trip", 0,
		variant{"one topic", messages, siblingService(topic)}, variant{"two sibling topics", messages, siblingService(topic, topic+".second")})
	many := program{subscriptions: largeProgram(o).subscriptions, groups: 1}
	return append(service, onRabbit(o, fmt.Sprintf("siblings, %d subscriptions", many.subscriptions), 0,
		variant{"an order for each", 20_000, withKeys(many, subscribe.Ordered())}, variant{"siblings", 20_000, withKeys(many)})...)
}

// siblingService is the README's service with a key for each account. The messages of a key alternate between the topics.
func siblingService(topics ...string) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		store, err := s.serviceStore(ctx, roundTrip, false)
		if err == nil {
			err = s.groupDeclared(ctx)
		}
		if err != nil {
			return nil, err
		}
		n := 0
		err = s.fillQueue(ctx, s.groupQueue(), func(id string) amqp091.Table {
			key, round := n%serviceAccounts, n/serviceAccounts
			n++
			headers := ourHeaders(id)
			headers[transport.HeaderTopic] = topics[(key+round)%len(topics)]
			headers[transport.HeaderKey] = strconv.Itoa(key)
			headers[wire.HeaderPublisher] = "shop"
			return headers
		})
		return s.bookAll(store, store.ContextDB(), topics), errors.Join(err, s.settle(ctx))
	}
}

// withKeys publishes to a program's topics in turn. The number of keys is a prime, so each key meets many subscriptions.
func withKeys(p program, options ...subscribe.Option) setup {
	const keys = 997
	return workload(func(ctx context.Context, s *service) (measure, error) {
		t := newTally(s.messages)
		subs, topics := s.subscriptionsOf(p, t, options...)
		if err := s.addInstances(ctx, 1, subs...); err != nil {
			return measure{}, err
		}
		if err := rest(ctx, s.scaled(time.Second)); err != nil { // The receivers connect after Start.
			return measure{}, err
		}
		return s.throughput(ctx, t, keys, topics...)
	})
}
