package torture

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"net"
	"net/url"
	"sync"
	"testing"
	"time"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/rabbitmq"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

// A broker is what the instances talk over.
type broker struct {
	name   string
	server func(testing.TB) string // the tests' own; nil: it is in the process, or in the database
	own    func(tb testing.TB, settings ...string) *testenv.Server
	// open opens it. Via, unless "", is dialled instead of the host in addr.
	open func(addr, via string) (tr transport.Transport, end func() error, err error)
	// prepare, if set, runs before the first instance starts.
	prepare func(tb testing.TB, addr, version string)
	// listen lets an independent consumer see all messages; nil: none can.
	listen func(tb testing.TB, addr, version string) *raw
	clear  func(tb testing.TB, addr, version string)
	// shared: what one process sends, others can receive.
	shared bool
}

const exchange = "gocap-torture"

func brokers() []broker {
	return append([]broker{{
		name: "rabbitmq", server: testenv.RabbitMQ, own: testenv.StartRabbitMQ, shared: true,
		open: openRabbitMQ, listen: listenRabbitMQ, clear: clearRabbitMQ,
	}, {
		name: "rabbitmq-existing", server: testenv.RabbitMQ, own: testenv.StartRabbitMQ, shared: true,
		open: openRabbitMQ, prepare: declareUnordered, listen: listenRabbitMQ, clear: clearRabbitMQ,
	}, {
		name: "memqueue",
		open: func(string, string) (transport.Transport, func() error, error) {
			return memqueue.New(memqueue.Config{}), func() error { return nil }, nil
		},
	}, {
		name: "sqlqueue", shared: true,
		open: func(addr, via string) (transport.Transport, func() error, error) {
			if via != "" {
				addr = withURL(addr, func(u *url.URL) { u.Host = via })
			}
			cfg, err := pgx.ParseConfig(addr)
			if err != nil {
				return nil, nil, err
			}
			db := stdlib.OpenDB(*cfg) // so that the name of the destination does not depend on it
			db.SetMaxOpenConns(conns)
			tr := sqlqueue.New(sqlqueue.Config{Driver: pgqueue.Driver(), DB: db, Lease: 2 * time.Second})
			return tr, func() error { _ = tr.Close(); return db.Close() }, nil
		},
		listen: listenSQL,
	}, sqsBroker(), rocketMQBroker()}, append(logBrokers(), pulsarBrokers()...)...)
}

func openRabbitMQ(addr, via string) (transport.Transport, func() error, error) {
	cfg := rabbitmq.Config{URL: addr, Exchange: exchange, RefreshInterval: time.Second, ConfirmTimeout: 20 * time.Second, UnlimitedQuorumQueues: true}
	if via != "" { // the name of the destination stays
		cfg.AMQP.Connection = wmamqp.ConnectionConfig{AmqpConfig: &amqp091.Config{Dial: func(network, _ string) (net.Conn, error) {
			return net.DialTimeout(network, via, 5*time.Second)
		}}}
	}
	tr := rabbitmq.New(cfg)
	return tr, tr.Close, nil
}

// declareUnordered creates the ordered group's queue as a release without order does.
func declareUnordered(tb testing.TB, addr, version string) {
	tb.Helper()
	tr := rabbitmq.New(rabbitmq.Config{URL: addr})
	must(tb, tr.Declare(tb.Context(), transport.Source{Group: "turns." + version}))
	must(tb, tr.Close())
}

// raw is what an independent consumer has seen.
type raw struct {
	mu      sync.Mutex
	seen    map[string]int // by topic and id
	strange []string
}

// note counts a message; one that may have been delivered before only once.
func (r *raw) note(topic string, body []byte, again bool) {
	var m message
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := json.Unmarshal(body, &m); err != nil {
		r.strange = append(r.strange, topic+" "+string(body))
		return
	}
	if about := topic + " " + m.ID; !again || r.seen[about] == 0 {
		r.seen[about]++
	}
}

func (r *raw) snapshot() (seen map[string]int, strange []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	seen = make(map[string]int, len(r.seen))
	maps.Copy(seen, r.seen)
	return seen, append(strange, r.strange...)
}

func rawQueue(version string) string { return "raw." + version }

// listenRabbitMQ knows the client library alone. A message that was delivered
// before is not counted again.
func listenRabbitMQ(tb testing.TB, addr, version string) *raw {
	tb.Helper()
	r := &raw{seen: map[string]int{}}
	ready := make(chan struct{})
	ctx, cancel := context.WithCancel(context.WithoutCancel(tb.Context()))
	var all sync.WaitGroup
	all.Go(func() {
		for told := false; ctx.Err() == nil; {
			_ = r.consume(ctx, addr, version, func() {
				if !told {
					close(ready)
				}
				told = true
			})
			select { // the broker restarts
			case <-ctx.Done():
			case <-time.After(200 * time.Millisecond):
			}
		}
	})
	tb.Cleanup(func() { cancel(); all.Wait() })
	select {
	case <-ready:
	case <-time.After(patience):
		tb.Fatal("RabbitMQ does not let us listen")
	}
	return r
}

func (r *raw) consume(ctx context.Context, addr, version string, ready func()) error {
	conn, err := amqp091.Dial(addr)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // it is not used any more
	ch, err := conn.Channel()
	if err != nil {
		return err
	}
	name, queue := exchange+"."+version, rawQueue(version)
	if err := ch.ExchangeDeclare(name, "topic", true, false, false, false, nil); err != nil {
		return err
	}
	if _, err := ch.QueueDeclare(queue, true, false, false, false, nil); err != nil {
		return err
	}
	if err := ch.QueueBind(queue, "#", name, false, nil); err != nil {
		return err
	}
	if err := ch.Qos(500, 0, false); err != nil {
		return err
	}
	deliveries, err := ch.ConsumeWithContext(ctx, queue, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	ready()
	for d := range deliveries {
		r.note(d.RoutingKey, d.Body, d.Redelivered)
		if err := d.Ack(false); err != nil {
			return err
		}
	}
	return nil
}

func clearRabbitMQ(tb testing.TB, addr, version string) {
	tb.Helper()
	conn, err := amqp091.Dial(addr)
	must(tb, err)
	defer conn.Close() //nolint:errcheck // it is not used any more
	ch, err := conn.Channel()
	must(tb, err)
	for _, queue := range []string{rawQueue(version), "books." + version, "lines." + version, "told." + version, "turns." + version} {
		_, err := ch.QueueDelete(queue, false, false, false)
		must(tb, err)
	}
	must(tb, ch.ExchangeDelete(exchange+"."+version, false, false))
}

// listenSQL is a group of its own.
func listenSQL(tb testing.TB, addr, version string) *raw {
	tb.Helper()
	r := &raw{seen: map[string]int{}}
	base := sqlqueue.New(sqlqueue.Config{Driver: pgqueue.Driver(), DSN: addr, MaxConns: 4, Logger: slog.New(slog.DiscardHandler)})
	tr := base.ForVersion(version)
	src := transport.Source{Group: rawQueue(version), Topics: []string{"#"}, Window: 500}
	must(tb, tr.(transport.Declarer).Declare(tb.Context(), src))
	ctx, cancel := context.WithCancel(context.WithoutCancel(tb.Context()))
	var all sync.WaitGroup
	all.Go(func() {
		for ctx.Err() == nil {
			err := tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
				for _, d := range batch {
					r.note(d.Message().Topic, d.Message().Body, false)
					_ = d.Ack()
				}
			})
			if err != nil {
				select { // the database restarts
				case <-ctx.Done():
				case <-time.After(200 * time.Millisecond):
				}
			}
		}
	})
	tb.Cleanup(func() { cancel(); all.Wait(); must(tb, base.Close()) })
	return r
}
