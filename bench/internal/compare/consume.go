package compare

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"runtime"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

// consume: from a queue through the inbox and a handler that does nothing until all
// rows say so. Watermill has no inbox: its handlers write the row.
func consume(o options) []scenario {
	n := 20_000
	return []scenario{{stage: "consume", storage: "postgres", transport: "rabbitmq " + o.queue, workers: runtime.NumCPU(), variants: []variant{
		{raw, n, rawConsume(0, 0)},
		{"gocap", n, ourConsume(subscribe.To(topic, nothing))},
		{"watermill, 8 handlers, tuned", n / 2, wmConsume(8, 100)},
		{"watermill", n / 16, wmConsume(1, 0)},
		{"one by one", n / 20, consumeOneByOne},
	}}}
}

func nothing(context.Context, json.RawMessage) error { return nil }

func insertOrder(ctx context.Context, tx *sql.Tx, _ json.RawMessage) error {
	_, err := tx.ExecContext(ctx, postgresEngine().order, "somebody", 42)
	return err
}

// batches: the effect of transaction, for 100 messages in one statement and commit.
func batches(o options) []scenario {
	n := 30_000
	insert := gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, list []json.RawMessage) error {
		_, err := tx.ExecContext(ctx, insertOrders, len(list))
		return err
	})
	single := gormstore.SQLHandle(insertOrder)
	return []scenario{{stage: "batch handler", storage: "postgres", transport: "rabbitmq " + o.queue, workers: runtime.NumCPU(), variants: []variant{
		{raw, n, rawConsume(runtime.NumCPU(), 100)},
		{"gocap", n, ourConsume(subscribe.ToBatch(topic, insert))},
		{"gocap, shared transaction", n / 3, ourConsume(subscribe.To(topic, single, subscribe.SharedTx(100)))},
		{"gocap, one by one", n / 10, ourConsume(subscribe.To(topic, single))},
	}}}
}

// fillQueue leaves n messages in the queue, with headers as their side sends them.
func (s *site) fillQueue(ctx context.Context, queue string, headers func(id string) amqp091.Table) error {
	_, ch, err := s.channel()
	if err != nil {
		return err
	}
	if err := ch.Confirm(false); err != nil {
		return err
	}
	for left := s.messages; left > 0; left -= batch {
		var f flight
		for range min(left, batch) {
			id := messageID()
			d, err := ch.PublishWithDeferredConfirm("", queue, true, false,
				amqp091.Publishing{Headers: headers(id), MessageId: id, DeliveryMode: amqp091.Persistent, Body: s.body()})
			if err != nil {
				return err
			}
			f.confirms = append(f.confirms, d)
		}
		if err := f.confirmed(ctx); err != nil {
			return err
		}
	}
	return nil
}

func ourHeaders(id string) amqp091.Table {
	return amqp091.Table{"cap-msg-id": id, "cap-msg-name": topic, "cap-corr-id": id, "cap-corr-seq": "0",
		"cap-msg-type": "RawMessage", "cap-senttime": "2026-01-02T03:04:05.123456789Z"}
}

// consuming prepares tables and a queue that is full.
func (s *site) consuming(ctx context.Context) (*gormstore.Store, string, error) {
	store, dsn, err := s.store(ctx)
	if err != nil {
		return nil, "", err
	}
	if err := store.DB().WithContext(ctx).Exec(postgresEngine().orders).Error; err != nil {
		return nil, "", err
	}
	if err := s.groupDeclared(ctx); err != nil {
		return nil, "", err
	}
	return store, dsn, errors.Join(s.fillQueue(ctx, s.groupQueue(), ourHeaders), s.settle(ctx))
}

func ourConsume(sub subscribe.Subscription) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		store, dsn, err := s.consuming(ctx)
		if err != nil {
			return nil, err
		}
		return s.emptyQueue(store, dsn, sub, 0), nil
	}
}

// emptyQueue returns the measured part of ourConsume. With 0 workers, the bus has its default.
func (s *site) emptyQueue(store *gormstore.Store, dsn string, sub subscribe.Subscription, workers int) func(context.Context) (measure, error) {
	t := newTally(s.messages)
	return func(ctx context.Context) (measure, error) {
		m, err := timed(s.messages, func() error {
			o := settledCounts(busOptions(store, s.rabbit(), sub), t)
			o.DefaultGroupName = s.group()
			o.Concurrency = workers
			if _, err := s.start(ctx, o); err != nil {
				return err
			}
			return t.wait(ctx)
		})
		return m, errors.Join(err, s.allSucceeded(ctx, dsn, "received"))
	}
}

// wmConsume: a row a message, as a watermill user's handler would write it.
func wmConsume(handlers, prefetch int) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		dsn, err := s.postgres(ctx)
		if err != nil {
			return nil, err
		}
		db, err := s.sqlPool(dsn, handlers)
		if err != nil {
			return nil, err
		}
		if _, err := db.ExecContext(ctx, `CREATE TABLE inbox (id text PRIMARY KEY, body bytea NOT NULL, at timestamptz NOT NULL DEFAULT now())`); err != nil {
			return nil, err
		}
		if err := s.declare(s.name, ""); err != nil {
			return nil, err
		}
		if err := s.fillQueue(ctx, s.name, wmHeaders); err != nil {
			return nil, err
		}
		t := newTally(s.messages)
		run, err := s.wmRouter(handlers, prefetch, func(m *message.Message) error {
			_, err := db.ExecContext(m.Context(), `INSERT INTO inbox (id, body) VALUES ($1, $2) ON CONFLICT DO NOTHING`, m.UUID, []byte(m.Payload))
			if err == nil {
				t.add(1)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		return func(ctx context.Context) (measure, error) {
			return timed(s.messages, func() error {
				run(ctx)
				return t.wait(ctx)
			})
		}, s.settle(ctx)
	}
}

func wmHeaders(id string) amqp091.Table {
	return amqp091.Table{wmamqp.DefaultMessageUUIDHeaderKey: id}
}

// wmRouter prepares a router with handlers of one queue, each a subscription of
// its own, and returns what runs it; prefetch 0: the default.
func (s *site) wmRouter(handlers, prefetch int, handle func(*message.Message) error) (func(context.Context), error) {
	r, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	if err != nil {
		return nil, err
	}
	cfg := s.wmConfig()
	if prefetch > 0 {
		cfg.Consume.Qos.PrefetchCount = prefetch
	}
	sub, err := wmamqp.NewSubscriber(cfg, watermill.NopLogger{})
	if err != nil {
		return nil, err
	}
	for i := range handlers {
		r.AddConsumerHandler(string(rune('a'+i)), s.name, sub, handle)
	}
	return func(ctx context.Context) {
		done := make(chan error, 1)
		go func() { done <- r.Run(context.WithoutCancel(ctx)) }()
		s.later(func(context.Context) error { return errors.Join(r.Close(), <-done, sub.Close()) })
	}, nil
}

// consumeOneByOne is the inbox that is written first: insert, handle, mark, ack.
func consumeOneByOne(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
	_, dsn, err := s.consuming(ctx)
	if err != nil {
		return nil, err
	}
	in, err := s.dialInbox(ctx, dsn, 1)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (measure, error) {
		return timed(s.messages, func() error {
			for range s.messages {
				select {
				case d := <-in.from:
					rows, err := in.insert(ctx, []amqp091.Delivery{d})
					if err != nil {
						return err
					}
					if err := mark(ctx, in.marker, "received", rows); err != nil {
						return err
					}
					if err := d.Ack(false); err != nil {
						return err
					}
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			return nil
		})
	}, nil
}
