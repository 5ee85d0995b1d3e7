package compare

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// oneKey drains a queue whose messages all have one key. Each is one INSERT in a transaction.
func oneKey(o options) []scenario {
	const n, plain = 4000, "plain loop"
	ours := func(opts ...subscribe.Option) setup {
		return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
			store, dsn, err := s.consumingOneKey(ctx)
			return s.emptyQueue(store, dsn, subscribe.To(topic, gormstore.SQLHandle(insertOrder), opts...), 0), err
		}
	}
	return []scenario{{stage: "backlog of one key", storage: "postgres", transport: "rabbitmq " + o.queue, workers: 1, baseline: plain, variants: []variant{
		{plain, n, plainLoop},
		{"Ordered", n, ours(subscribe.Ordered())},
		{"Sequential", n, ours(subscribe.Sequential("all"))},
		{"Sequential, SharedTx(100)", n, ours(subscribe.Sequential("all"), subscribe.SharedTx(100))},
	}}}
}

// consumingOneKey is consuming for an ordered group.
func (s *site) consumingOneKey(ctx context.Context) (*gormstore.Store, string, error) {
	store, dsn, err := s.store(ctx)
	if err != nil {
		return nil, "", err
	}
	s.removeQueue(s.groupQueue(), s.name)
	keyed := func(id string) amqp091.Table {
		headers := ourHeaders(id)
		headers[transport.HeaderKey] = "one"
		return headers
	}
	return store, dsn, errors.Join(
		store.DB().WithContext(ctx).Exec(postgresEngine().orders).Error,
		s.rabbit().Declare(ctx, transport.Source{Group: s.groupQueue(), Topics: []string{topic}, Ordered: true}),
		s.fillQueue(ctx, s.groupQueue(), keyed), s.settle(ctx),
	)
}

// plainLoop is the consumer of a service without an inbox: it commits, and then acknowledges.
func plainLoop(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
	_, dsn, err := s.consumingOneKey(ctx)
	if err != nil {
		return nil, err
	}
	db, err := s.sqlPool(dsn, 1)
	handle := func(ctx context.Context, d amqp091.Delivery) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		return errors.Join(insertOrder(ctx, tx, d.Body), tx.Commit(), d.Ack(false))
	}
	return func(ctx context.Context) (measure, error) {
		return timed(s.messages, func() error {
			in, err := s.dialQueue(2 * batch)
			for i := 0; i < s.messages && err == nil; i++ {
				select {
				case d := <-in.from:
					err = handle(ctx, d)
				case <-ctx.Done():
					err = ctx.Err()
				}
			}
			return err
		})
	}, err
}

// keyRoundTrips measures the time from a publisher's commit to a transactional handler, in round trips
// to a distant database. With keys, each message has a new one.
func keyRoundTrips(o options) (rows []scenario) {
	for _, rate := range []int{2, 50} {
		over := func(keyed bool) setup {
			return func(ctx context.Context, s *site) (run func(context.Context) (measure, error), err error) {
				if s.o.postgres, err = s.delayed(s.o.postgres, "5432", s.scaled(20*time.Millisecond)); err != nil {
					return nil, err
				}
				return workload(func(ctx context.Context, s *service) (measure, error) { return s.roundTripsToHandler(ctx, rate, keyed) })(ctx, s)
			}
		}
		n := 24 * rate
		rows = append(rows, onRabbit(o, fmt.Sprintf("round trips at %d a second", rate), 1, variant{"no key", n, over(false)}, variant{"new keys", n, over(true)})...)
	}
	return rows
}

func (s *service) roundTripsToHandler(ctx context.Context, rate int, keyed bool) (measure, error) {
	t := newTally(s.messages)
	committed := make([]time.Time, s.messages)
	handled := make([]time.Time, s.messages)
	options := []subscribe.Option{subscribe.Concurrency(16)}
	if keyed {
		options = append(options, subscribe.Ordered())
	}
	sub := subscribe.To(topic, gormstore.SQLHandle(func(_ context.Context, _ *sql.Tx, i int) error {
		handled[i] = time.Now()
		t.add(1)
		return nil
	}), options...)
	db, err := s.tables.DB().DB()
	if err := errors.Join(err, s.addInstances(ctx, 1, sub)); err != nil {
		return measure{}, err
	}
	tick := time.NewTicker(s.scaled(time.Second / time.Duration(rate)))
	defer tick.Stop()
	var publishers errgroup.Group
	for i := range s.messages {
		<-tick.C
		publishers.Go(func() error {
			var opts []cap.PublishOption
			if keyed {
				opts = append(opts, cap.WithKey(strconv.Itoa(i)))
			}
			err := s.bus.Publish(ctx, cap.NoTx, topic, i, opts...)
			committed[i] = time.Now()
			return err
		})
	}
	if err := publishers.Wait(); err != nil {
		return measure{}, err
	}
	if err := t.wait(ctx); err != nil {
		return measure{}, err
	}
	delays := make([]time.Duration, s.messages)
	for i := range delays {
		delays[i] = handled[i].Sub(committed[i])
	}
	m := measure{messages: s.messages}
	m.p50, m.p99 = quantiles(delays[len(delays)/2:]) // a bus opens more connections to a distant database after ten seconds
	trip, err := medianPing(ctx, db)
	m.figures = map[string]float64{"round trips": float64(m.p50) / float64(trip)}
	return m, err
}

// medianPing measures a round trip, which takes a little longer than the link's delay.
func medianPing(ctx context.Context, db *sql.DB) (time.Duration, error) {
	pings := make([]time.Duration, 15)
	for i := range pings {
		begun := time.Now()
		if err := db.PingContext(ctx); err != nil {
			return 0, err
		}
		pings[i] = time.Since(begun)
	}
	p50, _ := quantiles(pings)
	return p50, nil
}
