package compare

import (
	"context"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	wmsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/transport"
)

// relayRabbit: from a backlog in PostgreSQL until the broker has confirmed all and
// the table says so. The slow ones get fewer messages, which does them no harm.
func relayRabbit(o options) []scenario {
	n := 20_000
	return []scenario{{stage: "relay", storage: "postgres", transport: "rabbitmq " + o.queue, workers: 1, variants: []variant{
		{raw, n, rawRelay(false, 500)},
		{"gocap, own rows", n, relayOwn(false)},
		{"gocap, unowned rows", n, relayUnowned(false)},
		{"river tuned", n / 2, riverRelay(false, true)},
		{"river", n / 10, riverRelay(false, false)},
		{"watermill forwarder tuned", n / 8, forward(false, true)},
		{"watermill forwarder", n / 40, forward(false, false)},
		{"one by one", n / 40, oneByOne(false)},
	}}}
}

// relaySink: the same into a transport that takes everything.
func relaySink(o options) []scenario {
	n := 20_000
	return []scenario{{stage: "relay", storage: "postgres", transport: "sink", workers: 1, variants: []variant{
		{raw, n, rawRelay(true, 500)},
		{"gocap, own rows", n, relayOwn(true)},
		{"gocap, unowned rows", n, relayUnowned(true)},
		{"river tuned", n, riverRelay(true, true)},
		{"river", n / 10, riverRelay(true, false)},
		{"watermill forwarder tuned", n, forward(true, true)},
		{"watermill forwarder", n, forward(true, false)},
		{"one by one", n / 8, oneByOne(true)},
	}}}
}

type setup = func(ctx context.Context, s *site) (func(context.Context) (measure, error), error)

// whereto is the broker, with its queue made, or a sink.
func (s *site) whereto(ctx context.Context, intoSink bool) (transport.Transport, error) {
	if intoSink {
		return sink{}, nil
	}
	return s.rabbit(), s.groupDeclared(ctx)
}

// relayOwn: the backlog belongs to the bus that runs, as when its broker was away
// while it published.
func relayOwn(intoSink bool) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		store, dsn, err := s.store(ctx)
		if err != nil {
			return nil, err
		}
		to, err := s.whereto(ctx, intoSink)
		if err != nil {
			return nil, err
		}
		g, t := gate{to, make(chan struct{})}, newTally(s.messages)
		bus, err := s.start(ctx, settledCounts(busOptions(store, g), t))
		if err != nil {
			return nil, err
		}
		number, err := sendingNumber(ctx, dsn)
		if err != nil {
			return nil, err
		}
		if err := s.fillOutbox(ctx, dsn, s.messages, number); err != nil {
			return nil, err
		}
		return func(ctx context.Context) (measure, error) {
			m, err := timed(s.messages, func() error {
				bus.Wake()
				close(g.open)
				return t.wait(ctx)
			})
			return m, errors.Join(err, s.sentAll(ctx, dsn, intoSink))
		}, s.settle(ctx)
	}
}

// relayUnowned: the backlog was written by a program that just publishes, or by one
// that is gone.
func relayUnowned(intoSink bool) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		store, dsn, err := s.store(ctx)
		if err != nil {
			return nil, err
		}
		to, err := s.whereto(ctx, intoSink)
		if err != nil {
			return nil, err
		}
		if err := s.fillOutbox(ctx, dsn, s.messages, 0); err != nil {
			return nil, err
		}
		t := newTally(s.messages)
		return func(ctx context.Context) (measure, error) {
			m, err := timed(s.messages, func() error {
				if _, err := s.start(ctx, settledCounts(busOptions(store, to), t)); err != nil {
					return err
				}
				return t.wait(ctx)
			})
			return m, errors.Join(err, s.sentAll(ctx, dsn, intoSink))
		}, s.settle(ctx)
	}
}

// sentAll checks that the queue has each message once, and the table says so.
func (s *site) sentAll(ctx context.Context, dsn string, intoSink bool) error {
	err := s.allSucceeded(ctx, dsn, "published")
	if intoSink || err != nil {
		return err
	}
	return inQueue(s, s.groupQueue())
}

// inQueue checks that all are there.
func inQueue(s *site, queue string) error {
	_, ch, err := s.channel()
	if err != nil {
		return err
	}
	n, err := queued(ch, queue)
	if err == nil && n != s.messages {
		err = fmt.Errorf("%d messages in the queue, want %d", n, s.messages)
	}
	return err
}

// forward is the forwarder of watermill with watermill-sql and watermill-amqp.
func forward(intoSink, tuned bool) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		dsn, err := s.postgres(ctx)
		if err != nil {
			return nil, err
		}
		out := newTally(s.messages)
		to := message.Publisher(counted{nil, out})
		if !intoSink {
			cfg := s.wmConfig()
			cfg.Publish.ConfirmDelivery = true
			if tuned {
				cfg.Publish.ChannelPoolSize = 1
			}
			p, err := wmamqp.NewPublisher(cfg, watermill.NopLogger{})
			if err != nil {
				return nil, err
			}
			s.later(func(context.Context) error { return p.Close() })
			to = counted{p, out}
			if err := s.declare(s.name, ""); err != nil {
				return nil, err
			}
		}
		f, err := s.forwarder(dsn, to, tuned)
		if err != nil {
			return nil, err
		}
		if err := s.fillEnvelopes(dsn); err != nil {
			return nil, err
		}
		return func(ctx context.Context) (measure, error) {
			m, err := timed(s.messages, func() error {
				f(ctx)
				return out.wait(ctx)
			})
			if err == nil && !intoSink {
				err = inQueue(s, s.name)
			}
			return m, err
		}, s.settle(ctx)
	}
}

// wmConfig is that of watermill-amqp for one durable queue.
func (s *site) wmConfig() wmamqp.Config {
	cfg := wmamqp.NewDurableQueueConfig(s.o.amqp)
	cfg.Queue.Arguments = s.queueArgs()
	return cfg
}

// counted counts what was published; without a publisher it takes everything.
type counted struct {
	message.Publisher
	t *tally
}

func (c counted) Publish(topic string, msgs ...*message.Message) error {
	if c.Publisher != nil {
		if err := c.Publisher.Publish(topic, msgs...); err != nil {
			return err
		}
	}
	c.t.add(len(msgs))
	return nil
}

func (c counted) Close() error { return nil }

// forwarder prepares one, and returns what starts it.
func (s *site) forwarder(dsn string, to message.Publisher, tuned bool) (func(context.Context), error) {
	db, err := s.sqlPool(dsn, 8)
	if err != nil {
		return nil, err
	}
	schema := wmsql.DefaultPostgreSQLSchema{}
	cfg := wmsql.SubscriberConfig{OffsetsAdapter: wmsql.DefaultPostgreSQLOffsetsAdapter{}, InitializeSchema: true}
	if tuned {
		cfg.PollInterval = poll
		schema.SubscribeBatchSize = 1000
	}
	cfg.SchemaAdapter = schema
	sub, err := wmsql.NewSubscriber(db, cfg, watermill.NopLogger{})
	if err != nil {
		return nil, err
	}
	if err := sub.SubscribeInitialize(outboxTopic); err != nil {
		return nil, err
	}
	f, err := forwarder.NewForwarder(sub, to, watermill.NopLogger{}, forwarder.Config{ForwarderTopic: outboxTopic})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) {
		done := make(chan error, 1)
		go func() { done <- f.Run(context.WithoutCancel(ctx)) }()
		s.later(func(context.Context) error { return errors.Join(f.Close(), <-done) })
	}, nil
}

// fillEnvelopes leaves the backlog for the forwarder, some hundred a statement.
func (s *site) fillEnvelopes(dsn string) error {
	db, err := s.sqlPool(dsn, 1)
	if err != nil {
		return err
	}
	p, err := wmsql.NewPublisher(db, wmsql.PublisherConfig{SchemaAdapter: wmsql.DefaultPostgreSQLSchema{}}, watermill.NopLogger{})
	if err != nil {
		return err
	}
	to := forwarder.NewPublisher(p, forwarder.PublisherConfig{ForwarderTopic: outboxTopic})
	for left := s.messages; left > 0; left -= 500 {
		msgs := make([]*message.Message, min(left, 500))
		for i := range msgs {
			msgs[i] = message.NewMessage(watermill.NewUUID(), s.body())
		}
		if err := to.Publish(s.name, msgs...); err != nil {
			return err
		}
	}
	return nil
}
