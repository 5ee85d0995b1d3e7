package rabbitmq_test

import (
	"bytes"
	"net"
	"path/filepath"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// forbidding turns the code 404 of channel.close into 403. What is missing then looks like something
// on which the user has no permission in RabbitMQ 4.2.7.
type forbidding struct{ net.Conn }

func (c forbidding) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	copy(b, bytes.ReplaceAll(b[:n], []byte{0, 20, 0, 40, 1, 404 - 256}, []byte{0, 20, 0, 40, 1, 403 - 256}))
	return n, err
}

func TestUserWhoMayOnlyReadTheQueue(t *testing.T) {
	t.Parallel()
	queue := newName()
	plain := client(t)
	plain.on(func(ch *amqp091.Channel) error {
		_, err := ch.QueueDeclare(queue, true, false, false, false, nil)
		return err
	})
	cfg := rabbitmq.Config{Queue: rabbitmq.AsIs, RetryQueueAsIs: true, Routes: map[string]rabbitmq.Route{
		"read":  {Exchange: queue, Key: "a", NoBind: true},
		"bound": {Exchange: queue, Key: "b"},
	}}
	cfg.AMQP.Connection.AmqpConfig = &amqp091.Config{Dial: func(network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(t.Context(), network, addr)
		return forbidding{c}, err
	}}
	tr := open(t, cfg)
	wantSetupError(t, tr.VerifySource(t.Context(), transport.Source{Group: queue, Topics: []string{"read", "bound"}}), "403")

	src := transport.Source{Group: queue, Topics: []string{"read"}, Retry: &transport.BrokerRetry{}}
	must(t, tr.VerifySource(t.Context(), src))
	plain.put("", queue, amqp091.Publishing{Body: []byte("1")})
	if m := receive(t, tr, src).nextAcked(); string(m.Body) != "1" {
		t.Errorf("got %q", m.Body)
	}
}

// The setting is the default of RabbitMQ 4.3. Versions before 3.13 ignore it.
func TestTransientQueueIsRefusedAsForAPlainClient(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	n := newNode(t)
	write(t, filepath.Join(n.dir, "advanced.config"), "[{rabbit, [{permit_deprecated_features, #{transient_nonexcl_queues => false}}]}].")
	n.start()
	plain := rawDial(t, n.url())
	defer plain.close()
	ch, err := plain.conn.Channel()
	must(t, err)
	_, refusal := ch.QueueDeclare("plain", false, false, false, false, nil)

	cfg := rabbitmq.Config{Queue: rabbitmq.Classic, DialTimeout: wait}
	cfg.AMQP.Queue.GenerateName = func(group string) string { return group } // so Durable gets no default
	err = onNode(t, n, cfg).Declare(t.Context(), transport.Source{Group: "g", Topics: []string{"a"}})
	t.Log(err)
	if refusal == nil {
		must(t, err)
	} else {
		wantSetupError(t, err, "set Durable", "transient_nonexcl_queues")
	}
}
