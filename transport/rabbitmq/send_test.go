package rabbitmq_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	wmmessage "github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// odd is a Marshaler by which a test has the broker refuse single messages.
type odd struct{ rabbitmq.Marshaler }

func (o odd) Marshal(m *wmmessage.Message) (amqp091.Publishing, error) {
	p, err := o.Marshaler.Marshal(m)
	switch string(m.Payload) {
	case "wrong user": // the broker closes the channel for it
		p.UserId = "somebody-else"
	case "no id":
		p.MessageId = ""
	case "wrong type":
		p.Headers["odd"] = struct{}{}
	case "expires":
		p.Expiration = "5s"
	case "unmarshalled":
		err = errors.New("no")
	}
	return p, err
}

// TestManyUnroutable has far more returns under way than any buffer of a
// connection, and one stored message among them.
func TestManyUnroutable(t *testing.T) {
	t.Parallel()
	tr := open(t, rabbitmq.Config{Window: 100})
	c := receive(t, tr, transport.Source{Group: newName(), Topics: []string{"taken"}})
	msgs := make([]*transport.Message, 1000)
	for i := range msgs {
		msgs[i] = message(fmt.Sprintf("unbound.%d", i%7), "")
	}
	msgs[501] = message("taken", "x")
	for i, err := range tr.Send(t.Context(), msgs) {
		if (err == nil) != (i == 501) || err != nil && !errors.Is(err, transport.ErrUnroutable) {
			t.Fatalf("message %d: %v", i, err)
		}
	}
	c.nextAcked()
}

// watchedConn calls beforeWrite, and writes only if that returns nil.
type watchedConn struct {
	net.Conn

	beforeWrite func([]byte) error
}

func (c watchedConn) Write(p []byte) (int, error) {
	if err := c.beforeWrite(p); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

func TestMessagesOfASendShareAWriteAndItsFailure(t *testing.T) {
	t.Parallel()
	const body = "in one write"
	var writes atomic.Int64
	beforeWrite := func(p []byte) error {
		if bytes.Contains(p, []byte(body)) && writes.Add(1) == 1 {
			return errors.New("planned")
		}
		return nil
	}
	dial := func(network, addr string) (net.Conn, error) {
		c, err := (&net.Dialer{}).DialContext(t.Context(), network, addr)
		return watchedConn{c, beforeWrite}, err
	}
	tr := open(t, rabbitmq.Config{AMQP: wmamqp.Config{Connection: wmamqp.ConnectionConfig{AmqpConfig: &amqp091.Config{Dial: dial}}}})
	c := receive(t, tr, transport.Source{Group: newName(), Topics: []string{"a"}})
	msgs := make([]*transport.Message, 20)
	for i := range msgs {
		msgs[i] = message("a", body)
	}
	for _, err := range tr.Send(t.Context(), msgs) {
		wantError(t, err, transport.ErrUnavailable, "the connection was lost")
	}
	testwait.Eventually(t, "the transport has a new connection", func() bool { return tr.Check(t.Context()) == nil })
	stored(t, tr.Send(t.Context(), msgs))
	for _, want := range msgs {
		if got := c.nextAcked(); got.ID != want.ID {
			t.Fatalf("message %s has arrived, want %s", got.ID, want.ID)
		}
	}
	if got := writes.Load(); got != 2 {
		t.Errorf("two calls of Send made %d writes", got)
	}
}

// TestUnroutableGoesOutWhenTheQueueIsThere is what the engine relies on.
func TestUnroutableGoesOutWhenTheQueueIsThere(t *testing.T) {
	t.Parallel()
	exchange := newName()
	tr := open(t, rabbitmq.Config{Exchange: exchange})
	m := message("later", "x")
	wantError(t, tr.Send(t.Context(), []*transport.Message{m})[0], transport.ErrUnroutable, exchange, "later", "312")
	c := receive(t, tr, transport.Source{Group: newName(), Topics: []string{"later"}})
	stored(t, tr.Send(t.Context(), []*transport.Message{m}))
	c.nextAcked()
}

// noExchange declares none, as if somebody deleted it each time.
type noExchange struct{ wmamqp.DefaultTopologyBuilder }

func (*noExchange) ExchangeDeclare(*amqp091.Channel, string, wmamqp.Config) error { return nil }

// TestWithoutExchange: a message can do nothing for it, so it is no attempt.
func TestWithoutExchange(t *testing.T) {
	t.Parallel()
	tr := open(t, rabbitmq.Config{AMQP: wmamqp.Config{TopologyBuilder: &noExchange{}}})
	for i, err := range tr.Send(t.Context(), []*transport.Message{message("a", "1"), message("a", "2")}) {
		if !errors.Is(err, transport.ErrUnroutable) {
			t.Errorf("message %d: %v, want ErrUnroutable", i, err)
		}
	}
}

// TestChannelErrorFailsOnlyOffendingMessages: the broker closes the channel for two of
// many messages; all others are stored, and those two are rejected.
func TestChannelErrorFailsOnlyOffendingMessages(t *testing.T) {
	t.Parallel()
	tr := open(t, rabbitmq.Config{AMQP: wmamqp.Config{Marshaler: odd{}}})
	c := receive(t, tr, transport.Source{Group: newName(), Topics: []string{"a"}, Window: 500})
	msgs := make([]*transport.Message, 300)
	for i := range msgs {
		msgs[i] = message("a", "good")
	}
	msgs[17].Body, msgs[211].Body = []byte("wrong user"), []byte("wrong user")
	for i, err := range tr.Send(t.Context(), msgs) {
		switch bad := i == 17 || i == 211; {
		case bad && (!errors.Is(err, transport.ErrRejected) || !strings.Contains(err.Error(), "somebody-else")):
			t.Errorf("message %d: %v, want ErrRejected with the broker's cause", i, err)
		case !bad && err != nil:
			t.Errorf("message %d: %v", i, err)
		}
	}
	seen := map[string]bool{}
	for len(seen) < 298 {
		seen[c.nextAcked().ID] = true
	}
}

// TestCheckedBeforeTheWire: each of these would have closed the connection.
func TestCheckedBeforeTheWire(t *testing.T) {
	t.Parallel()
	tr := open(t, rabbitmq.Config{AMQP: wmamqp.Config{Marshaler: odd{}}, MaxMessageBytes: 1000})
	c := receive(t, tr, transport.Source{Group: newName(), Topics: []string{"a"}})
	long := strings.Repeat("x", 256)
	withHeader := func(k, v string) *transport.Message {
		m := message("a", "")
		m.Headers[k] = v
		return m
	}
	longID := message("a", "")
	longID.ID = long
	bad := map[string]*transport.Message{
		"empty topic": message("", ""), "long topic": message(long, ""), "wildcard": message("a.*", ""),
		"long id": longID, "long header name": withHeader(long, ""), "large header": withHeader("h", strings.Repeat("x", 200_000)),
		"large body": message("a", strings.Repeat("x", 1001)), "wrong type": message("a", "wrong type"),
		"expiration": message("a", "expires"), "marshaler fails": message("a", "unmarshalled"),
	}
	for name, m := range bad {
		errs := tr.Send(t.Context(), []*transport.Message{message("a", "1"), m, message("a", "2")})
		if !errors.Is(errs[1], transport.ErrRejected) || !errors.Is(errs[1], transport.ErrPermanent) {
			t.Errorf("%s: %v, want ErrRejected and ErrPermanent", name, errs[1])
		}
		stored(t, []error{errs[0], errs[2]})
		c.nextAcked()
		c.nextAcked()
	}
	// An id is made where there is none, so that a return can be matched to its message.
	none := message("unbound", "no id")
	none.ID = ""
	wantError(t, tr.Send(t.Context(), []*transport.Message{none})[0], transport.ErrUnroutable)
}

// TestFullQueueNacks: a nack is an answer of the message it is for, and no attempt: the
// message can do nothing for it.
func TestFullQueueNacks(t *testing.T) {
	t.Parallel()
	tr := open(t, rabbitmq.Config{Queue: rabbitmq.Classic, AMQP: wmamqp.Config{Queue: wmamqp.QueueConfig{
		Arguments: amqp091.Table{"x-max-length": int64(1), "x-overflow": "reject-publish"},
	}}})
	must(t, tr.Declare(t.Context(), transport.Source{Group: newName(), Topics: []string{"a"}}))
	errs := tr.Send(t.Context(), []*transport.Message{message("a", "1"), message("unbound", "2"), message("a", "3")})
	for i, want := range []error{nil, transport.ErrUnroutable, transport.ErrBusy} {
		if !errors.Is(errs[i], want) {
			t.Errorf("message %d: %v, want %v", i, errs[i], want)
		}
	}
	if errors.Is(errs[2], transport.ErrPermanent) {
		t.Errorf("a full queue is not for ever: %v", errs[2])
	}
}

func TestClosedTransportIsUnavailable(t *testing.T) {
	t.Parallel()
	tr := rabbitmq.New(rabbitmq.Config{URL: testenv.RabbitMQ(t)})
	for range 2 {
		must(t, tr.Close())
	}
	src := transport.Source{Group: "g", Topics: []string{"a"}, Window: 1}
	for name, err := range map[string]error{
		"send":    tr.Send(t.Context(), []*transport.Message{message("a", "")})[0],
		"check":   tr.Check(t.Context()),
		"declare": tr.Declare(t.Context(), src),
		"receive": tr.Receive(t.Context(), src, func(context.Context, []transport.Delivery) {}),
	} {
		if !errors.Is(err, transport.ErrUnavailable) {
			t.Errorf("%s after Close: %v, want ErrUnavailable", name, err)
		}
	}
}
