package compare

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

// fewKeys drains an inbox whose few keys alternate between sibling subscriptions, as with a tenant's id as the key.
// The aims are two thirds of the rate of one topic, and no loss from more instances.
func fewKeys(o options) (rows []scenario) {
	for _, database := range []string{"postgres", onMariaDB} {
		row := func(stage string, variants ...variant) {
			rows = append(rows, scenario{stage: stage, storage: database, transport: "rabbitmq " + o.queue, workers: 1, baseline: variants[0].name, variants: variants})
		}
		row("one busy key",
			variant{"one topic", 3000, keyedBacklog{keys: 1, topics: 1, instances: 1}.drain},
			variant{"two siblings", 3000, keyedBacklog{keys: 1, topics: 2, instances: 1}.drain},
			variant{"five siblings", 3000, keyedBacklog{keys: 1, topics: 5, instances: 1}.drain})
		row("ten busy keys in two siblings",
			variant{"1 instance", 25_000, keyedBacklog{keys: 10, topics: 2, instances: 1}.drain},
			variant{"3 instances", 25_000, keyedBacklog{keys: 10, topics: 2, instances: 3}.drain})
	}
	return rows
}

type keyedBacklog struct{ keys, topics, instances int }

// drain measures from the start of the instances until their handlers, which do nothing, have got every message.
func (b keyedBacklog) drain(ctx context.Context, s *site) (run func(context.Context) (measure, error), err error) {
	var store *gormstore.Store
	if s.usesMariaDB() {
		store, err = s.mysqlStore(ctx, 0, &gorm.Config{})
	} else {
		store, _, err = s.store(ctx)
	}
	if err != nil {
		return nil, err
	}
	s.removeQueue(s.groupQueue(), s.name)
	t := newTally(s.messages)
	subs := make([]subscribe.Subscription, b.topics)
	for i := range subs {
		subs[i] = subscribe.To(b.topic(i), sleeping(0, t))
	}
	run = func(ctx context.Context) (measure, error) {
		return timed(s.messages, func() error {
			if err := (&service{site: s, tables: store}).addInstances(ctx, b.instances, subs...); err != nil {
				return err
			}
			return t.wait(ctx)
		})
	}
	return run, errors.Join(b.fill(ctx, s, store), s.settle(ctx))
}

func (b keyedBacklog) topic(n int) string { return fmt.Sprint(topic, ".", n%b.topics) }

func (b keyedBacklog) fill(ctx context.Context, s *site, store storage.Storage) error {
	member, err := store.Join(ctx, storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Hour})
	if err != nil {
		return err
	}
	recs := make([]*storage.Record, s.messages)
	for n := range recs {
		name := b.topic(n / b.keys)
		recs[n] = &storage.Record{
			ID: ids.New(), Version: "v1", Group: s.group(), Subscriber: name, Topic: name, MessageID: strconv.Itoa(n),
			Key: wire.ScopedKey(strconv.Itoa(n%b.keys), "shop", ""), Headers: []byte("{}"), Body: s.body(), Shared: true,
		}
	}
	for part := range slices.Chunk(recs, batch) {
		if _, err := member.Accept(ctx, part...); err != nil {
			return err
		}
	}
	return member.Leave(ctx)
}
