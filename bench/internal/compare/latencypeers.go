package compare

import (
	"context"
	"database/sql"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	wmsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverdatabasesql"
)

// riverLatency: the worker is the handler, or publishes to RabbitMQ, from where a
// consumer takes it.
func riverLatency(tuned, through bool) path {
	return func(ctx context.Context, s *site, c *clock) (*sql.DB, func(context.Context, *sql.Tx, []byte) error, func([]byte), error) {
		dsn, err := s.postgres(ctx)
		if err != nil {
			return nil, nil, nil, err
		}
		work := func(_ context.Context, j *river.Job[job]) error { c.arrived(j.Args.Body); return nil }
		if through {
			if err := s.declare(s.groupQueue(), s.name); err != nil {
				return nil, nil, nil, err
			}
			send, err := s.sender()
			if err != nil {
				return nil, nil, nil, err
			}
			if err := s.plainConsumer(c); err != nil {
				return nil, nil, nil, err
			}
			work = func(ctx context.Context, j *river.Job[job]) error { return send(ctx, j.Args.Body) }
		}
		r, err := s.river(ctx, dsn, tuned, work)
		if err != nil {
			return nil, nil, nil, err
		}
		if err := r.start(ctx, s); err != nil {
			return nil, nil, nil, err
		}
		db, err := s.sqlPool(dsn, 4)
		if err != nil {
			return nil, nil, nil, err
		}
		inserting := quietRiver()
		if tuned {
			inserting.FetchCooldown = time.Millisecond // it bounds the notifications too
		}
		client, err := river.NewClient(riverdatabasesql.New(db), inserting)
		return db, func(ctx context.Context, tx *sql.Tx, body []byte) error {
			_, err := client.InsertTx(ctx, tx, job{body}, nil)
			return err
		}, nil, err
	}
}

// plainConsumer calls the handler and acks, one at a time.
func (s *site) plainConsumer(c *clock) error {
	_, ch, err := s.channel()
	if err != nil {
		return err
	}
	in, err := ch.Consume(s.groupQueue(), "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	go func() {
		for d := range in {
			c.arrived(d.Body)
			_ = d.Ack(false) //nolint:errcheck // the connection closes at the end
		}
	}()
	return nil
}

// wmDirect: a subscriber of watermill-sql on the table itself.
func wmDirect(tuned bool) path {
	return func(ctx context.Context, s *site, c *clock) (*sql.DB, func(context.Context, *sql.Tx, []byte) error, func([]byte), error) {
		dsn, err := s.postgres(ctx)
		if err != nil {
			return nil, nil, nil, err
		}
		run, err := s.forwarder(dsn, arriving{c}, tuned)
		if err != nil {
			return nil, nil, nil, err
		}
		run(ctx)
		db, err := s.sqlPool(dsn, 4)
		return db, func(_ context.Context, tx *sql.Tx, body []byte) error {
			return envelope(tx, wmsql.DefaultPostgreSQLSchema{}, body)
		}, nil, err
	}
}

// arriving is a publisher that is the handler.
type arriving struct{ c *clock }

func (a arriving) Publish(_ string, msgs ...*message.Message) error {
	for _, m := range msgs {
		a.c.arrived(m.Payload)
	}
	return nil
}

func (arriving) Close() error { return nil }

// wmThrough: the forwarder, watermill-amqp, and a router.
func wmThrough(tuned bool) path {
	return func(ctx context.Context, s *site, c *clock) (*sql.DB, func(context.Context, *sql.Tx, []byte) error, func([]byte), error) {
		dsn, err := s.postgres(ctx)
		if err != nil {
			return nil, nil, nil, err
		}
		run, err := s.wmWay(dsn, tuned, func(m *message.Message) error { c.arrived(m.Payload); return nil })
		if err != nil {
			return nil, nil, nil, err
		}
		run(ctx)
		db, err := s.sqlPool(dsn, 4)
		return db, func(_ context.Context, tx *sql.Tx, body []byte) error {
			return envelope(tx, wmsql.DefaultPostgreSQLSchema{}, body)
		}, nil, err
	}
}

// wmWay prepares forwarder, queue and router: all that is behind the table.
func (s *site) wmWay(dsn string, tuned bool, handle func(*message.Message) error) (func(context.Context), error) {
	cfg := s.wmConfig()
	cfg.Publish.ConfirmDelivery = true
	handlers, prefetch := 1, 0
	if tuned {
		cfg.Publish.ChannelPoolSize = 1
		handlers = 8
		prefetch = 100
	}
	p, err := wmamqp.NewPublisher(cfg, watermill.NopLogger{})
	if err != nil {
		return nil, err
	}
	s.later(func(context.Context) error { return p.Close() })
	if err := s.declare(s.name, ""); err != nil {
		return nil, err
	}
	forward, err := s.forwarder(dsn, toQueue{p, s.name}, tuned)
	if err != nil {
		return nil, err
	}
	router, err := s.wmRouter(handlers, prefetch, handle)
	return func(ctx context.Context) { router(ctx); forward(ctx) }, err
}

// toQueue sends all to one queue, whatever the topic.
type toQueue struct {
	message.Publisher
	queue string
}

func (q toQueue) Publish(_ string, msgs ...*message.Message) error {
	return q.Publisher.Publish(q.queue, msgs...)
}

func (toQueue) Close() error { return nil }
