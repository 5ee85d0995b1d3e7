package compare

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// group of our subscriptions; its queue is of the version that is the default.
func (s *site) group() string { return s.name }

func (s *site) groupQueue() string { return s.name + ".v1" }

// quiet is a logger at Info that writes nothing out: its lines are made.
func quiet() *slog.Logger {
	return slog.New(slog.NewTextHandler(nowhere{}, &slog.HandlerOptions{Level: slog.LevelInfo}))
}

type nowhere struct{}

func (nowhere) Write(p []byte) (int, error) { return len(p), nil }

// busOptions are the default ones.
func busOptions(store storage.Storage, t transport.Transport, subs ...subscribe.Subscription) cap.Options {
	return cap.Options{Storage: store, Transport: t, Registry: &subscribe.Registry{}, Subscriptions: subs, Logger: quiet(), DefaultGroupName: "compare"}
}

// start starts a bus, to be stopped with the site.
func (s *site) start(ctx context.Context, o cap.Options) (*cap.Bus, error) {
	bus, err := cap.New(o)
	if err != nil {
		return nil, err
	}
	if err := bus.Start(ctx); err != nil {
		return nil, err
	}
	s.later(bus.Stop)
	return bus, nil
}

// store opens ours in a schema of its own, with its tables.
func (s *site) store(ctx context.Context) (*gormstore.Store, string, error) {
	dsn, err := s.postgres(ctx)
	if err != nil {
		return nil, "", err
	}
	store, err := postgres.Open(dsn, postgres.Config{})
	if err != nil {
		return nil, "", err
	}
	s.later(func(context.Context) error { return store.Close() })
	return store, dsn, store.Migrate(ctx)
}

// rabbit is our transport, whose exchange has the site's name.
func (s *site) rabbit() *rabbitmq.Transport {
	t := rabbitmq.New(s.rabbitConfig())
	s.later(func(context.Context) error { return t.Close() })
	return t
}

// groupDeclared makes the queue of our group and its binding; both sides use it.
func (s *site) groupDeclared(ctx context.Context) error {
	t := rabbitmq.New(s.rabbitConfig())
	err := t.Declare(ctx, transport.Source{Group: s.groupQueue(), Topics: []string{topic}})
	s.removeQueue(s.groupQueue(), s.name)
	cerr := t.Close()
	if err == nil {
		err = cerr
	}
	return err
}

func (s *site) rabbitConfig() rabbitmq.Config {
	c := rabbitmq.Config{URL: s.o.amqp, Exchange: s.name, Queue: rabbitmq.Classic}
	if s.o.queue == "quorum" {
		c.Queue = rabbitmq.Quorum
	}
	return c
}

// fillOutbox leaves n rows as our bus writes them; owner 0: nobody's.
func (s *site) fillOutbox(ctx context.Context, dsn string, n int, owner int64) error {
	c, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer c.Close(ctx) //nolint:errcheck // nothing is left to be sent
	bodies := make([][]byte, 64)
	for i := range bodies {
		bodies[i] = s.body()
	}
	_, err = c.Exec(ctx, `INSERT INTO cap_published (id, version, name, owner, headers, body, status, due_at, added_at, updated_at)
		SELECT id, 'v1', $1, nullif($4::bigint, 0), convert_to('{"cap-corr-id":"' || id || '","cap-corr-seq":"0","cap-msg-id":"' || id || '","cap-msg-name":"' || $1::text ||
			'","cap-msg-type":"RawMessage","cap-senttime":"2026-01-02T03:04:05.123456789Z"}', 'UTF8'),
			($2::bytea[])[1 + n % 64], 0, clock_timestamp(), clock_timestamp(), clock_timestamp()
		FROM (SELECT n, ('01990000-0000-7000-8000-' || lpad(to_hex(n), 12, '0'))::uuid AS id FROM generate_series(1, $3::int) AS n) AS i`,
		topic, bodies, n, owner)
	return err
}

// sendingNumber is the one under which a running bus writes messages.
func sendingNumber(ctx context.Context, dsn string) (number int64, err error) {
	c, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return 0, err
	}
	defer c.Close(ctx) //nolint:errcheck // nothing is left to be sent
	err = c.QueryRow(ctx, `SELECT number FROM cap_instances WHERE box = 'published' AND ended_at IS NULL ORDER BY joined_at DESC LIMIT 1`).Scan(&number)
	return number, err
}

// settledCounts has t count what the bus has settled as succeeded. To ask the table
// again and again would cost the server more than the work that is measured.
func settledCounts(o cap.Options, t *tally) cap.Options {
	settled := func(_ *storage.Record, out storage.Outcome, stored bool) {
		if stored && out.Kind == storage.Succeed {
			t.add(1)
		}
	}
	o.SendTrace = &processor.Trace{Settled: settled}
	o.HandleTrace = &subscribe.Trace{Settled: settled}
	return o
}

// allSucceeded checks that a table of ours has nothing else than all of them.
func (s *site) allSucceeded(ctx context.Context, dsn, table string) error {
	c, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer c.Close(ctx) //nolint:errcheck // nothing is left to be sent
	var n, of int
	err = c.QueryRow(ctx, `SELECT count(*) FILTER (WHERE status = 2 AND expires_at IS NOT NULL), count(*) FROM cap_`+table).Scan(&n, &of)
	if err == nil && (n != s.messages || of != n) {
		err = fmt.Errorf("%d of %d rows have succeeded, want %d", n, of, s.messages)
	}
	return err
}

// sink takes every message.
type sink struct{}

func (sink) Send(_ context.Context, msgs []*transport.Message) []error {
	return make([]error, len(msgs))
}

func (sink) Receive(ctx context.Context, _ transport.Source, _ func(context.Context, []transport.Delivery)) error {
	<-ctx.Done()
	return nil
}

func (sink) Check(context.Context) error { return nil }

func (sink) Traits() transport.Traits { return transport.Traits{Name: "sink"} }

// gate holds back what is sent until it is opened.
type gate struct {
	transport.Transport
	open chan struct{}
}

func (g gate) Send(ctx context.Context, msgs []*transport.Message) []error {
	select {
	case <-g.open:
		return g.Transport.Send(ctx, msgs)
	case <-ctx.Done():
	}
	errs := make([]error, len(msgs))
	for i := range errs {
		errs[i] = transport.ErrUnavailable
	}
	return errs
}

// Declare implements transport.Declarer.
func (g gate) Declare(ctx context.Context, src transport.Source) error {
	if d, ok := g.Transport.(transport.Declarer); ok {
		return d.Declare(ctx, src)
	}
	return nil
}

// poll is how often the tuned peers ask.
const poll = 10 * time.Millisecond
