package harness

import (
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// Rabbit is a RabbitMQ transport with unique exchange and queue names, whose network
// the test controls.
type Rabbit struct {
	*rabbitmq.Transport

	URL, Version, Exchange string

	mu    sync.Mutex
	down  bool
	conns []net.Conn
	dials int
	mute  chan struct{} // if not nil, reads block until it is closed
}

// NewRabbit returns a Rabbit on the shared broker. Use only the groups whose queues it
// deletes when the test ends.
func NewRabbit(t *testing.T) *Rabbit {
	t.Helper()
	r := NewRabbitAt(t, testenv.RabbitMQ(t))
	t.Cleanup(func() {
		Must(t, r.Close())
		r.WithChannel(t, func(ch *amqp091.Channel) {
			for _, group := range []string{"effects", "handled", "retried", "g", "g.replies", "g.broadcast", "other", "third"} {
				for _, suffix := range []string{"", ".retry", ".dlq"} {
					_, err := ch.QueueDelete(r.Queue(group)+suffix, false, false, false)
					Must(t, err)
				}
			}
			Must(t, ch.ExchangeDelete(r.Exchange, false, false))
		})
	})
	return r
}

// NewRabbitAt returns a Rabbit on a private broker, where nothing needs deleting.
func NewRabbitAt(t *testing.T, url string) *Rabbit {
	t.Helper()
	r := OpenRabbit(url, "t"+cap.NewID()[24:])
	t.Cleanup(func() { Must(t, r.Close()) })
	return r
}

// OpenRabbit returns a Rabbit whose names end in version. The caller closes it.
func OpenRabbit(url, version string) *Rabbit {
	r := &Rabbit{URL: url, Version: version, Exchange: "gocap-test." + version}
	r.Transport = rabbitmq.New(rabbitmq.Config{
		URL: url, Exchange: "gocap-test", RefreshInterval: time.Second,
		AMQP: wmamqp.Config{Connection: wmamqp.ConnectionConfig{AmqpConfig: &amqp091.Config{Dial: r.dial}}},
	})
	return r
}

// Clone returns a Rabbit with the same names and its own connections.
func (r *Rabbit) Clone(t *testing.T) *Rabbit {
	t.Helper()
	other := OpenRabbit(r.URL, r.Version)
	t.Cleanup(func() { Must(t, other.Close()) })
	return other
}

// Queue returns the name of a group's queue.
func (r *Rabbit) Queue(group string) string { return group + "." + r.Version }

// Options configures a bus to use r.
func (r *Rabbit) Options(o *cap.Options) {
	o.Transport = r.Transport
	o.Version = r.Version
}

func (r *Rabbit) dial(network, addr string) (net.Conn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.down {
		return nil, errors.New("connection refused")
	}
	c, err := net.DialTimeout(network, addr, testwait.Timeout)
	if err != nil {
		return nil, err
	}
	r.dials++
	r.conns = append(r.conns, c)
	return &mutedConn{c, r}, nil
}

// Dials returns the number of connections made so far.
func (r *Rabbit) Dials() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.dials
}

// ResetNetwork cuts all connections, and sets whether new ones succeed.
func (r *Rabbit) ResetNetwork(reachable bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.down = !reachable
	for _, c := range r.conns {
		_ = c.Close()
	}
	r.conns = nil
}

// Mute holds back everything that the broker sends until unmute is called.
func (r *Rabbit) Mute() (unmute func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	mute := make(chan struct{})
	r.mute = mute
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.mute == mute {
			r.mute = nil
			close(mute)
		}
	}
}

// mutedConn is a connection that obeys Mute.
type mutedConn struct {
	net.Conn

	of *Rabbit
}

func (c *mutedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.of.mu.Lock()
	mute := c.of.mute
	c.of.mu.Unlock()
	if mute != nil && err == nil {
		<-mute
	}
	return n, err
}

// WithChannel runs f with a channel on an independent connection.
func (r *Rabbit) WithChannel(t *testing.T, f func(ch *amqp091.Channel)) {
	t.Helper()
	c, err := amqp091.Dial(r.URL)
	Must(t, err)
	defer func() { _ = c.Close() }()
	ch, err := c.Channel()
	Must(t, err)
	Must(t, ch.Confirm(false))
	f(ch)
}

// Put publishes on ch and waits for the confirmation, because closing a channel may
// lose unconfirmed messages.
func (r *Rabbit) Put(t *testing.T, ch *amqp091.Channel, topic string, p amqp091.Publishing) {
	t.Helper()
	dc, err := ch.PublishWithDeferredConfirmWithContext(t.Context(), r.Exchange, topic, false, false, p)
	Must(t, err)
	if !dc.Wait() {
		t.Error("not confirmed")
	}
}

// Ready returns the number of undelivered messages in a queue, or -1 if it does not
// exist.
func (r *Rabbit) Ready(t *testing.T, queue string) (n int) {
	t.Helper()
	r.WithChannel(t, func(ch *amqp091.Channel) {
		q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
		n = q.Messages
		if err != nil {
			n = -1
		}
	})
	return n
}
