package rabbitmq_test

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"sync"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
	"github.com/capbus/gocap/transport/transporttest"
)

// wait bounds every wait of a test for one event.
const wait = testwait.Timeout

func TestMain(m *testing.M) { leaktest.Main(m) }

func brokerHost(tb testing.TB) string {
	tb.Helper()
	u, err := amqp091.ParseURI(testenv.RabbitMQ(tb))
	must(tb, err)
	return net.JoinHostPort(u.Host, fmt.Sprint(u.Port))
}

// proxied returns a proxy to the shared broker, and its URL.
func proxied(t *testing.T) (*testenv.Hole, string) {
	t.Helper()
	proxy := testenv.NewHole(t, brokerHost(t))
	return proxy, urlAt(t, proxy.Addr)
}

// urlAt is the URL of the shared broker with another host.
func urlAt(t *testing.T, host string) string {
	t.Helper()
	u, err := url.Parse(testenv.RabbitMQ(t))
	must(t, err)
	u.Host = host
	return u.String()
}

// cut closes every connection of a proxy, whatever is in transit.
func cut(proxy *testenv.Hole) {
	proxy.Forget()
	proxy.Drop()
	proxy.Open()
}

// closedPort is a reserved address on which nothing listens.
func closedPort(t *testing.T) string {
	t.Helper()
	return fmt.Sprint("127.0.0.1:", testenv.FreePort(t))
}

func newName() string { return "gocap-test-" + newID() }

func newID() string {
	id := ids.New()
	return fmt.Sprintf("%x", id[:])
}

func TestConformance(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]rabbitmq.QueueKind{"quorum": rabbitmq.Quorum, "classic": rabbitmq.Classic} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if kind == rabbitmq.Classic {
				testenv.Full(t)
			}
			proxies := sync.Map{}
			transporttest.Suite{
				Wait: wait,
				Open: func(t *testing.T) transport.Transport {
					t.Helper()
					c, address := proxied(t)
					tr := open(t, rabbitmq.Config{Queue: kind, URL: address, UnlimitedQuorumQueues: kind == rabbitmq.Quorum})
					proxies.Store(transport.Transport(tr), c)
					return tr
				},
				Cut: func(t *testing.T, tr transport.Transport) {
					t.Helper()
					c, _ := proxies.Load(tr)
					cut(c.(*testenv.Hole))
				},
			}.Run(t)
		})
	}
}

func BenchmarkTransport(b *testing.B) {
	for name, kind := range map[string]rabbitmq.QueueKind{"quorum": rabbitmq.Quorum, "classic": rabbitmq.Classic} {
		b.Run(name, func(b *testing.B) {
			transporttest.Bench(b, func(b *testing.B) transport.Transport {
				b.Helper()
				return open(b, rabbitmq.Config{Queue: kind})
			})
		})
	}
}

// tidy is a Transport that remembers its groups, to delete their queues.
type tidy struct {
	*rabbitmq.Transport

	groups sync.Map
}

func (t *tidy) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	t.groups.Store(src.Group, nil)
	return t.Transport.Receive(ctx, src, deliver)
}

func (t *tidy) Declare(ctx context.Context, src transport.Source) error {
	t.groups.Store(src.Group, nil)
	return t.Transport.Declare(ctx, src)
}

// open returns a transport with an exchange of its own on the shared broker,
// unless cfg says where.
func open(tb testing.TB, cfg rabbitmq.Config) *tidy {
	tb.Helper()
	cfg.URL = cmp.Or(cfg.URL, testenv.RabbitMQ(tb))
	cfg.Exchange = cmp.Or(cfg.Exchange, newName())
	cfg.DialTimeout = cmp.Or(cfg.DialTimeout, wait/2) // not each test tries again
	tr := &tidy{Transport: rabbitmq.New(cfg)}
	must(tb, tr.Validate())
	tb.Cleanup(func() {
		if err := tr.Close(); err != nil {
			tb.Errorf("close: %v", err)
		}
		raw := rawDial(tb, testenv.RabbitMQ(tb))
		defer raw.close()
		tr.groups.Range(func(group, _ any) bool {
			for _, suffix := range []string{"", ".retry", ".wait", ".dlq"} {
				raw.deleteQueue(group.(string) + suffix)
			}
			return true
		})
		raw.deleteExchange(cfg.Exchange)
	})
	return tr
}

// raw is an independent client.
type raw struct {
	tb   testing.TB
	conn *amqp091.Connection
}

// client connects to the shared broker until the test ends.
func client(tb testing.TB) *raw {
	tb.Helper()
	r := rawDial(tb, testenv.RabbitMQ(tb))
	tb.Cleanup(r.close)
	return r
}

func rawDial(tb testing.TB, url string) *raw {
	tb.Helper()
	c, err := amqp091.Dial(url)
	must(tb, err)
	return &raw{tb: tb, conn: c}
}

func (r *raw) close() { _ = r.conn.CloseDeadline(time.Now().Add(5 * time.Second)) }

// on runs f on a channel of its own.
func (r *raw) on(f func(ch *amqp091.Channel) error) {
	r.tb.Helper()
	ch, err := r.conn.Channel()
	if err == nil {
		err = f(ch)
		_ = ch.Close()
	}
	if err != nil {
		r.tb.Errorf("independent client: %v", err)
	}
}

func (r *raw) deleteQueue(name string) {
	r.tb.Helper()
	r.on(func(ch *amqp091.Channel) error {
		_, err := ch.QueueDelete(name, false, false, false)
		return err
	})
}

func (r *raw) deleteExchange(name string) {
	r.tb.Helper()
	r.on(func(ch *amqp091.Channel) error { return ch.ExchangeDelete(name, false, false) })
}

func (r *raw) hasExchange(name string) bool {
	r.tb.Helper()
	ch, err := r.conn.Channel()
	if err != nil {
		return false
	}
	defer func() { _ = ch.Close() }()
	return ch.ExchangeDeclarePassive(name, "topic", true, false, false, false, nil) == nil
}
