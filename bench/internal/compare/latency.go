package compare

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

const pace = 10 * time.Millisecond // 100 messages a second

// warmUp is the number of messages that precede the measured ones.
func (s *site) warmUp() int { return s.messages / 10 }

// latencyDirect: from just before COMMIT is sent until the handler is called, in
// one process, at 100 messages a second.
func latencyDirect(options) []scenario {
	return []scenario{{stage: "latency", storage: "postgres", transport: "in process", workers: 1, variants: []variant{
		{raw, 1000, latent(rawDirect(false))},
		{"raw with an inbox", 1000, latent(rawDirect(true))},
		{"gocap", 1000, latent(ourLatency(func(*site) (transport.Transport, error) { return memqueue.New(memqueue.Config{}), nil }))},
		{"river tuned", 1000, latent(riverLatency(true, false))},
		{"river", 300, latent(riverLatency(false, false))},
		{"watermill-sql tuned", 300, latent(wmDirect(true))},
		{"watermill-sql", 300, latent(wmDirect(false))},
	}}}
}

// latencyRabbit: the same through a queue of RabbitMQ.
func latencyRabbit(o options) []scenario {
	return []scenario{{stage: "latency", storage: "postgres", transport: "rabbitmq " + o.queue, workers: 1, variants: []variant{
		{raw, 300, latent(rawThrough)},
		{"gocap", 300, latent(ourLatency(func(s *site) (transport.Transport, error) { return s.rabbit(), s.groupDeclared(context.Background()) }))},
		{"river tuned", 300, latent(riverLatency(true, true))},
		{"river", 300, latent(riverLatency(false, true))},
		{"watermill forwarder tuned", 300, latent(wmThrough(true))},
		{"watermill forwarder", 300, latent(wmThrough(false))},
	}}}
}

// clock has when each message was committed, and how long it then took.
type clock struct {
	begun []atomic.Int64
	took  []atomic.Int64
	t     *tally
}

// arrived is told the body of a message.
func (c *clock) arrived(body []byte) {
	i := numberOf(body)
	if i < 0 || i >= len(c.begun) {
		return
	}
	if c.took[i].CompareAndSwap(0, time.Now().UnixNano()-c.begun[i].Load()) {
		c.t.add(1)
	}
}

// numbered is a body with a number, found again by numberOf.
func numbered(size, i int) []byte {
	n := fmt.Appendf(nil, `{"n":%d,`, 1_000_000+i)
	return append(n, payloadOf(size - len(n) + 1)[1:]...)
}

func numberOf(body []byte) int {
	at := bytes.IndexAny(body, "0123456789") // a database may have put a space before
	if at < 0 || len(body) < at+7 {
		return -1
	}
	n, err := strconv.Atoi(string(body[at : at+7]))
	if err != nil {
		return -1
	}
	return n - 1_000_000
}

// path is one way: it returns what publishes in a transaction, and tells c of what
// has arrived.
type path = func(ctx context.Context, s *site, c *clock) (db *sql.DB, publish func(ctx context.Context, tx *sql.Tx, body []byte) error, after func([]byte), err error)

func latent(p path) setup { return latentEvery(pace, p) }

func latentEvery(interval time.Duration, p path) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		n := s.messages + s.warmUp()
		c := &clock{make([]atomic.Int64, n), make([]atomic.Int64, n), newTally(n)}
		db, publish, after, err := p(ctx, s, c)
		if err != nil {
			return nil, err
		}
		return func(ctx context.Context) (measure, error) {
			cpu := processorTime()
			tick := time.NewTicker(interval)
			defer tick.Stop()
			for i := range n {
				<-tick.C
				if interval > pace { // a fixed interval could stay in step with a worker's polls
					time.Sleep(rand.N(interval / 5)) //nolint:gosec // jitter
				}
				body := numbered(s.o.payload, i)
				tx, err := db.BeginTx(ctx, nil)
				if err != nil {
					return measure{}, err
				}
				if err := publish(ctx, tx, body); err != nil {
					return measure{}, errors.Join(err, tx.Rollback())
				}
				c.begun[i].Store(time.Now().UnixNano())
				if err := tx.Commit(); err != nil {
					return measure{}, err
				}
				if after != nil {
					after(body)
				}
			}
			if err := c.t.wait(ctx); err != nil {
				return measure{}, err
			}
			all := make([]time.Duration, s.messages)
			for i := range all {
				all[i] = time.Duration(c.took[i+s.warmUp()].Load())
			}
			m := measure{messages: s.messages, cpu: (processorTime() - cpu) / time.Duration(n)}
			m.p50, m.p99 = quantiles(all)
			return m, nil
		}, nil
	}
}

func ourLatency(to func(*site) (transport.Transport, error)) path {
	return func(ctx context.Context, s *site, c *clock) (*sql.DB, func(context.Context, *sql.Tx, []byte) error, func([]byte), error) {
		store, _, err := s.store(ctx)
		if err != nil {
			return nil, nil, nil, err
		}
		t, err := to(s)
		if err != nil {
			return nil, nil, nil, err
		}
		o := busOptions(store, t, subscribe.To(topic, func(_ context.Context, body json.RawMessage) error {
			c.arrived(body)
			return nil
		}))
		o.DefaultGroupName = s.group()
		bus, err := s.start(ctx, o)
		if err != nil {
			return nil, nil, nil, err
		}
		db, err := store.DB().DB()
		return db, func(ctx context.Context, tx *sql.Tx, body []byte) error {
			return bus.Publish(ctx, tx, topic, json.RawMessage(body))
		}, nil, err
	}
}

// rawDirect hands the message over in memory after COMMIT, and marks beside. With
// an inbox it is stored there before it is handled, as ours is.
func rawDirect(withInbox bool) path {
	return func(ctx context.Context, s *site, c *clock) (*sql.DB, func(context.Context, *sql.Tx, []byte) error, func([]byte), error) {
		_, dsn, err := s.store(ctx)
		if err != nil {
			return nil, nil, nil, err
		}
		db, err := s.sqlPool(dsn, 4)
		if err != nil {
			return nil, nil, nil, err
		}
		marker, err := pgx.Connect(ctx, dsn)
		if err != nil {
			return nil, nil, nil, err
		}
		in := &inbox{group: s.groupQueue()}
		if in.storer, err = pgx.Connect(ctx, dsn); err != nil {
			return nil, nil, nil, err
		}
		s.later(in.storer.Close)
		return s.rawHandOver(ctx, db, marker, func(lines []line) (flight, error) {
			f, err := (*by)(nil).publish(lines)
			if err != nil {
				return f, err
			}
			var rows [][16]byte
			if withInbox {
				list := make([]amqp091.Delivery, len(lines))
				for i, l := range lines {
					list[i] = amqp091.Delivery{Headers: ourHeaders(l.headers["cap-msg-id"]), Body: l.body}
				}
				if rows, err = in.insert(ctx, list); err != nil {
					return f, err
				}
			}
			for _, l := range lines {
				c.arrived(l.body)
			}
			if withInbox {
				err = mark(ctx, in.storer, "received", rows)
			}
			return f, err
		})
	}
}
