package compare

import (
	"context"
	"database/sql"
	"encoding/json"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

const (
	// idlePace is the interval between the jobs of an idle worker. It exceeds the 100 ms that River waits between two fetches.
	idlePace = 130 * time.Millisecond
	// sparsePace lets a worker's probes slow down.
	sparsePace = 2 * time.Second
)

type publishFunc = func(ctx context.Context, tx *sql.Tx, body []byte) error

// jobStarts is the time from a commit in one process until an idle one starts to handle the message.
func jobStarts(o options) []scenario {
	const n, sparse = 60, 20
	sparseGap := sparsePace
	if o.smoke {
		sparseGap = idlePace
	}
	idle := func(name string, p path) variant { return variant{name, n, latentEvery(idlePace, p)} }
	rare := func(name string, p path) variant { return variant{name, sparse, latentEvery(sparseGap, p)} }
	on := func(storage string, variants ...variant) scenario {
		return scenario{stage: "start of a job", storage: storage, transport: "in process", workers: 1, most: 1, baseline: "river", variants: variants}
	}
	key := cap.WithKey("k")
	rows := []scenario{on("postgres",
		idle("river", riverLatency(false, false)),
		idle("gocap", jobTo(openedPostgres, openedPostgres)),
		idle("gocap on pgx", jobTo(openedPostgres, pgxPostgres)),
		idle("gocap, own pool", jobTo(ownPostgres, ownPostgres)),
		rare("gocap, own pool, 2 s apart", jobTo(ownPostgres, ownPostgres)),
		idle("gocap, PgBouncer", jobTo(pooledPostgres, pooledPostgres)),
		variant{"river, 100 a second", 300, latent(riverLatency(false, false))},
		variant{"gocap, 100 a second", 300, latent(jobTo(openedPostgres, openedPostgres))},
		idle("gocap, with a key", jobTo(openedPostgres, openedPostgres, key)),
		idle("gocap, own pool, with a key", jobTo(ownPostgres, ownPostgres, key)),
		idle("gocap, another role", toAnotherRole),
		idle("gocap, SQL queue", throughSQLQueue),
		idle("gocap, reply", replyAtAnotherInstance),
	)}
	if o.smoke {
		return rows
	}
	return append(rows,
		on(onMySQL, idle("gocap", jobTo(openedMySQL, openedMySQL)), rare("gocap, 2 s apart", jobTo(openedMySQL, openedMySQL))),
		on(onMariaDB, idle("gocap", jobTo(openedMySQL, openedMySQL))))
}

func (c *clock) subscription() subscribe.Subscription {
	return subscribe.To(topic, func(_ context.Context, body json.RawMessage) error {
		c.arrived(body)
		return nil
	})
}

// publisher starts a bus, and returns the parts of a path that begins there.
func (s *site) publisher(ctx context.Context, store *gormstore.Store, o cap.Options, with ...cap.PublishOption) (*sql.DB, publishFunc, func([]byte), error) {
	bus, err := s.start(ctx, o)
	if err != nil {
		return nil, nil, nil, err
	}
	pool, err := store.DB().DB()
	return pool, func(ctx context.Context, tx *sql.Tx, body []byte) error {
		return bus.Publish(ctx, tx, topic, json.RawMessage(body), with...)
	}, nil, err
}

// jobTo is the path from an API to a worker, each with a memqueue of its own.
func jobTo(openAPI, openWorker processOpener, with ...cap.PublishOption) path {
	return func(ctx context.Context, s *site, c *clock) (*sql.DB, publishFunc, func([]byte), error) {
		api, worker, err := s.twoProcesses(ctx, openAPI, openWorker)
		if err == nil {
			_, err = s.start(ctx, busOptions(worker, memqueue.New(memqueue.Config{}), c.subscription()))
		}
		if err != nil {
			return nil, nil, nil, err
		}
		return s.publisher(ctx, api, busOptions(api, memqueue.New(memqueue.Config{})), with...)
	}
}

func throughSQLQueue(ctx context.Context, s *site, c *clock) (*sql.DB, publishFunc, func([]byte), error) {
	sender, receiver, err := s.twoProcesses(ctx, openedPostgres, openedPostgres)
	if err != nil {
		return nil, nil, nil, err
	}
	queue := func() transport.Transport {
		q := sqlqueue.New(sqlqueue.Config{Driver: pgqueue.Driver(), DSN: s.dsn, Schema: s.name})
		s.closeLater(q)
		return q
	}
	if _, err := s.start(ctx, busOptions(receiver, queue(), c.subscription())); err != nil {
		return nil, nil, nil, err
	}
	return s.publisher(ctx, sender, busOptions(sender, queue()))
}

// deaf is a transport whose deliveries all go to the group's other instances.
type deaf struct{ transport.Transport }

func (d deaf) Unwrap() transport.Transport { return d.Transport }

func (deaf) Receive(ctx context.Context, _ transport.Source, _ func(context.Context, []transport.Delivery)) error {
	<-ctx.Done()
	return nil
}

// inGroup returns the options of an instance of the site's group on RabbitMQ.
func (s *site) inGroup(store *gormstore.Store, t transport.Transport, subs ...subscribe.Subscription) cap.Options {
	o := busOptions(store, t, subs...)
	o.DefaultGroupName = s.group()
	return o
}

// toAnotherRole is the path through RabbitMQ and a role that lacks the handler.
func toAnotherRole(ctx context.Context, s *site, c *clock) (*sql.DB, publishFunc, func([]byte), error) {
	api, worker, err := s.twoProcesses(ctx, openedPostgres, openedPostgres)
	if err == nil {
		err = s.groupDeclared(ctx)
	}
	if err == nil {
		_, err = s.start(ctx, s.inGroup(worker, deaf{s.rabbit()}, c.subscription()))
	}
	if err != nil {
		return nil, nil, nil, err
	}
	other := subscribe.To("other", func(context.Context, json.RawMessage) error { return nil })
	return s.publisher(ctx, api, s.inGroup(api, s.rabbit(), other))
}

// replyAtAnotherInstance is the path of a request through RabbitMQ, and of its reply to an instance that does not wait for it.
func replyAtAnotherInstance(ctx context.Context, s *site, c *clock) (*sql.DB, publishFunc, func([]byte), error) {
	const replies = "replies"
	waiting, other, err := s.twoProcesses(ctx, openedPostgres, openedPostgres)
	if err != nil {
		return nil, nil, nil, err
	}
	echo := subscribe.Reply(topic, func(_ context.Context, body json.RawMessage) (json.RawMessage, error) { return body, nil })
	s.removeQueue(s.groupQueue(), s.name)
	if _, err := s.start(ctx, s.inGroup(other, s.rabbit(), echo, subscribe.Replies(replies))); err != nil {
		return nil, nil, nil, err
	}
	bus, err := s.start(ctx, s.inGroup(waiting, deaf{s.rabbit()}, echo, subscribe.Replies(replies)))
	if err != nil {
		return nil, nil, nil, err
	}
	var id string
	request := func(ctx context.Context, tx *sql.Tx, body []byte) error {
		id = cap.NewID()
		return bus.Publish(ctx, tx, topic, json.RawMessage(body), cap.WithID(id), cap.WithReplyTo(replies))
	}
	await := func(id string) {
		if body, err := cap.WaitReply[json.RawMessage](ctx, bus, replies, id); err == nil { // otherwise the run fails for the missing reply
			c.arrived(body)
		}
	}
	pool, err := waiting.DB().DB()
	return pool, request, func([]byte) { go await(id) }, err
}
