package compare

import (
	"context"
	"errors"
	"io"
	"runtime"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// RunBrokers measures the Kafka, NATS and Redis transports. It takes the flags of Run.
func RunBrokers(ctx context.Context, args []string) error {
	return Run(ctx, append([]string{"-stages=brokers", "-budget=6m"}, args...))
}

// logBroker is one topic of a broker, with three ways to use it.
type logBroker struct {
	gocap transport.Transport

	// send starts to publish a batch with the client library, and returns a function that
	// waits for the confirmations.
	send func(ctx context.Context, lines []line) (confirmed func() error)
	// receive returns up to limit messages, and a function that acknowledges them.
	receive func(ctx context.Context, limit int) (lines []line, ack func() error, err error)

	watermillTopic string
	publisher      func() (message.Publisher, error)
	subscriber     func() (message.Subscriber, error)
}

// brokerWork prepares a variant, and returns its measured part.
type brokerWork func(ctx context.Context, s *site, b logBroker) (func() error, error)

func logBrokers(options) []scenario {
	return slices.Concat(brokerRows("kafka", openKafka, true), brokerRows("nats", openNATS, true), brokerRows("redis", openRedis, true))
}

// brokerRows returns the scenarios relay and consume on one broker.
func brokerRows(name string, open func(context.Context, *site) (logBroker, error), withWatermill bool) []scenario {
	const n, slow = 40_000, 1_500
	on := func(work brokerWork) setup {
		return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
			b, err := open(ctx, s)
			if err != nil {
				return nil, err
			}
			s.closeLater(b.gocap.(io.Closer))
			if err := b.gocap.(transport.Declarer).Declare(ctx, transport.Source{Group: s.groupQueue(), Topics: []string{topic}}); err != nil {
				return nil, err
			}
			run, err := work(ctx, s, b)
			if err != nil {
				return nil, err
			}
			return func(context.Context) (measure, error) { return timed(s.messages, run) }, s.settle(ctx)
		}
	}
	relay := []variant{{raw, n, on(relayByHand)}, {"gocap, own rows", n, on(relayByBus)}}
	consume := []variant{{raw, n, on(consumeByHand)}, {"gocap", n, on(consumeByBus)}}
	if withWatermill {
		relay = append(relay, variant{"watermill forwarder tuned", slow, on(relayByWatermill)})
		consume = append(consume, variant{"watermill", slow, on(consumeByWatermill)})
	}
	return []scenario{
		{stage: "relay", storage: "postgres", transport: name, workers: 1, variants: relay},
		{stage: "consume", storage: "postgres", transport: name, workers: runtime.NumCPU(), variants: consume},
	}
}

func (s *site) closeLater(c io.Closer) { s.later(func(context.Context) error { return c.Close() }) }

// expectSucceeded checks a table when the variant has run.
func (s *site) expectSucceeded(table string) {
	s.later(func(ctx context.Context) error { return s.allSucceeded(ctx, s.dsn, table) })
}

// connect opens n connections to the site's schema.
func (s *site) connect(ctx context.Context, n int) (conns []*pgx.Conn, _ error) {
	for range n {
		c, err := pgx.Connect(ctx, s.dsn)
		if err != nil {
			return nil, err
		}
		s.later(c.Close)
		conns = append(conns, c)
	}
	return conns, nil
}

// sentBatch is a batch whose rows are marked as succeeded once wait has returned.
type sentBatch struct {
	ids  [][16]byte
	wait func() error
}

func markBatches(ctx context.Context, c *pgx.Conn, table string, batches <-chan sentBatch) error {
	for b := range batches {
		if err := b.wait(); err != nil {
			return err
		}
		if err := mark(ctx, c, table, b.ids); err != nil {
			return err
		}
	}
	return nil
}

// relayByHand has the same pipeline as rawRelay.
func relayByHand(ctx context.Context, s *site, b logBroker) (func() error, error) {
	if _, _, err := s.store(ctx); err != nil {
		return nil, err
	}
	s.expectSucceeded("published")
	conns, err := s.connect(ctx, 1+markers)
	return func() error {
		read, sent := make(chan []line, 1), make(chan sentBatch, 1)
		g, ctx := errgroup.WithContext(ctx)
		g.Go(func() error {
			defer close(read)
			return readAll(ctx, conns[0], batch, read)
		})
		g.Go(func() error {
			defer close(sent)
			for lines := range read {
				ids := make([][16]byte, len(lines))
				for i := range lines {
					ids[i] = lines[i].id
				}
				if err := give(ctx, sent, sentBatch{ids, b.send(ctx, lines)}); err != nil {
					return err
				}
			}
			return nil
		})
		for _, c := range conns[1:] {
			g.Go(func() error { return markBatches(ctx, c, "published", sent) })
		}
		return g.Wait()
	}, errors.Join(err, s.fillOutbox(ctx, s.dsn, s.messages, 0))
}

func relayByBus(ctx context.Context, s *site, b logBroker) (func() error, error) {
	store, dsn, err := s.store(ctx)
	if err != nil {
		return nil, err
	}
	s.expectSucceeded("published")
	g, t := gate{b.gocap, make(chan struct{})}, newTally(s.messages)
	bus, err := s.start(ctx, settledCounts(busOptions(store, g), t))
	if err != nil {
		return nil, err
	}
	owner, err := sendingNumber(ctx, dsn)
	return func() error {
		bus.Wake()
		close(g.open)
		return t.wait(ctx)
	}, errors.Join(err, s.fillOutbox(ctx, dsn, s.messages, owner), warmPool(ctx, store, 1+markers))
}

// warmPool opens n connections before the measurement, as the baseline does.
func warmPool(ctx context.Context, store *gormstore.Store, n int) error {
	pool, err := store.DB().DB()
	if err != nil || n == 0 {
		return err
	}
	c, err := pool.Conn(ctx)
	if err != nil {
		return err
	}
	return errors.Join(warmPool(ctx, store, n-1), c.Close())
}

// fixedTopic publishes everything to one topic.
type fixedTopic struct {
	message.Publisher
	topic string
}

func (f fixedTopic) Publish(_ string, msgs ...*message.Message) error {
	return f.Publisher.Publish(f.topic, msgs...)
}

func relayByWatermill(ctx context.Context, s *site, b logBroker) (func() error, error) {
	dsn, err := s.postgres(ctx)
	if err != nil {
		return nil, err
	}
	publisher, err := b.publisher()
	if err != nil {
		return nil, err
	}
	s.closeLater(publisher)
	t := newTally(s.messages)
	start, err := s.forwarder(dsn, counted{fixedTopic{publisher, b.watermillTopic}, t}, true)
	return func() error {
		start(ctx)
		return t.wait(ctx)
	}, errors.Join(err, s.fillEnvelopes(dsn))
}

func (b logBroker) fill(ctx context.Context, s *site) error {
	for left := s.messages; left > 0; left -= batch {
		lines := make([]line, min(left, batch))
		for i := range lines {
			lines[i] = line{headers: map[string]string{}, body: s.body()}
			for name, value := range ourHeaders(messageID()) {
				lines[i].headers[name] = value.(string)
			}
		}
		if err := b.send(ctx, lines)(); err != nil {
			return err
		}
	}
	return nil
}

// consumeByHand receives, inserts, and acknowledges and marks concurrently, a batch each.
func consumeByHand(ctx context.Context, s *site, b logBroker) (func() error, error) {
	if _, _, err := s.store(ctx); err != nil {
		return nil, err
	}
	s.expectSucceeded("received")
	conns, err := s.connect(ctx, 2)
	type receivedBatch struct {
		lines []line
		ack   func() error
	}
	return func() error {
		in := &inbox{storer: conns[0], group: s.groupQueue()}
		received, stored := make(chan receivedBatch, 1), make(chan sentBatch, 1)
		g, ctx := errgroup.WithContext(ctx)
		g.Go(func() error {
			defer close(received)
			for left := s.messages; left > 0; {
				lines, ack, err := b.receive(ctx, min(left, batch))
				if err == nil {
					err = give(ctx, received, receivedBatch{lines, ack})
				}
				if err != nil {
					return err
				}
				left -= len(lines)
			}
			return nil
		})
		g.Go(func() error {
			defer close(stored)
			for r := range received {
				ids, err := in.insertLines(ctx, r.lines)
				if err == nil {
					err = give(ctx, stored, sentBatch{ids, r.ack})
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
		g.Go(func() error { return markBatches(ctx, conns[1], "received", stored) })
		return g.Wait()
	}, errors.Join(err, b.fill(ctx, s))
}

func consumeByBus(ctx context.Context, s *site, b logBroker) (func() error, error) {
	store, _, err := s.store(ctx)
	if err != nil {
		return nil, err
	}
	s.expectSucceeded("received")
	return func() error {
		t := newTally(s.messages)
		o := settledCounts(busOptions(store, b.gocap, subscribe.To(topic, nothing)), t)
		o.DefaultGroupName = s.group()
		if _, err := s.start(ctx, o); err != nil {
			return err
		}
		return t.wait(ctx)
	}, b.fill(ctx, s)
}

// consumeByWatermill inserts one row per message, with up to eight at once.
func consumeByWatermill(ctx context.Context, s *site, b logBroker) (func() error, error) {
	const workers = 8
	dsn, err := s.postgres(ctx)
	if err != nil {
		return nil, err
	}
	db, dbErr := s.sqlPool(dsn, workers)
	publisher, publisherErr := b.publisher()
	subscriber, err := b.subscriber()
	if err := errors.Join(dbErr, publisherErr, err); err != nil {
		return nil, err
	}
	s.closeLater(publisher)
	s.closeLater(subscriber)
	_, err = db.ExecContext(ctx, `CREATE TABLE inbox (id text PRIMARY KEY, body bytea NOT NULL, at timestamptz NOT NULL DEFAULT now())`)
	for i := 0; i < s.messages && err == nil; i++ {
		err = publisher.Publish(b.watermillTopic, message.NewMessage(messageID(), s.body()))
	}
	return func() error {
		msgs, err := subscriber.Subscribe(ctx, b.watermillTopic)
		if err != nil {
			return err
		}
		var g errgroup.Group
		for range s.messages {
			select {
			case m := <-msgs:
				if m == nil {
					return errors.New("the subscription has ended")
				}
				g.Go(func() error {
					defer m.Ack()
					_, err := db.ExecContext(ctx, `INSERT INTO inbox (id, body) VALUES ($1, $2)`, m.UUID, []byte(m.Payload))
					return err
				})
			case <-time.After(time.Minute):
				return errors.New("no message for a minute")
			}
		}
		return g.Wait()
	}, err
}
