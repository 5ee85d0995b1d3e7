package rabbitmq_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	wmmessage "github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// TestExistingWithOtherSettings: the error names the object and both values, and
// says that waiting does not help.
func TestExistingWithOtherSettings(t *testing.T) {
	t.Parallel()
	exchange, group := newName(), newName()
	src := transport.Source{Group: group, Topics: []string{"a"}}
	classic := open(t, rabbitmq.Config{Exchange: exchange, Queue: rabbitmq.Classic})
	must(t, classic.Declare(t.Context(), src))
	wantSetupError(t, open(t, rabbitmq.Config{Exchange: exchange}).Declare(t.Context(), src), group, "x-queue-type", "'quorum'", "current is ", "AsIs")
	fanout := open(t, rabbitmq.Config{Exchange: exchange, AMQP: wmamqp.Config{Exchange: wmamqp.ExchangeConfig{
		GenerateName: wmamqp.GenerateExchangeNameConstant(exchange), Type: "fanout", Durable: true,
	}}})
	src.Group = newName()
	wantSetupError(t, fanout.Declare(t.Context(), src), exchange, "fanout", "topic", "ExchangeAsIs")
	wantSetupError(t, fanout.Check(t.Context()), exchange, "fanout", "topic", "ExchangeAsIs")
	// What is sent meanwhile is kept, and goes out when this is put right.
	wantError(t, fanout.Send(t.Context(), []*transport.Message{message("a", "")})[0], transport.ErrUnavailable)
}

func TestAsIs(t *testing.T) {
	t.Parallel()
	exchange, group := newName(), newName()
	tr := open(t, rabbitmq.Config{Exchange: exchange, Queue: rabbitmq.AsIs, ExchangeAsIs: true})
	src := transport.Source{Group: group, Topics: []string{"a"}}
	wantSetupError(t, tr.Declare(t.Context(), src), group)
	r := client(t)
	r.on(func(ch *amqp091.Channel) error {
		if err := ch.ExchangeDeclare(exchange, "topic", false, true, false, false, nil); err != nil {
			return err
		}
		_, err := ch.QueueDeclare(group, true, false, false, false, amqp091.Table{"x-message-ttl": int32(864000000)}) // as .NET CAP does
		return err
	})
	c := receive(t, tr, src)
	stored(t, tr.Send(t.Context(), []*transport.Message{message("a", "x")}))
	c.nextAcked()
}

func TestGroupSharedWithDotNetCAP(t *testing.T) {
	t.Parallel()
	for _, dotNetFirst := range []bool{true, false} {
		tr := open(t, rabbitmq.Config{Exchange: newName(), Queue: rabbitmq.DotNetCAP})
		must(t, tr.Validate())
		src := transport.Source{Group: newName(), Topics: []string{"a"}}
		if !dotNetFirst {
			must(t, tr.Declare(t.Context(), src))
		}
		client(t).on(func(ch *amqp091.Channel) error { // the declaration of CAP 10
			_, err := ch.QueueDeclare(src.Group, true, false, false, false, amqp091.Table{"x-message-ttl": int32(864000000)})
			return err
		})
		c := receive(t, tr, src)
		stored(t, tr.Send(t.Context(), []*transport.Message{message("a", "x")}))
		c.nextAcked()
		src.Ordered = true
		wantSetupError(t, tr.Declare(t.Context(), src), "Ordered", "transport.Source.Elect") // the source has no Elect
		src.Ordered, src.Retry = false, &transport.BrokerRetry{}
		wantSetupError(t, tr.Declare(t.Context(), src), "BrokerRetry", "DotNetCAP")
	}
}

func TestCutOverFromDotNetCAP(t *testing.T) {
	t.Parallel()
	for kind, queueType := range map[rabbitmq.QueueKind]string{rabbitmq.DotNetCAP: "", rabbitmq.AsIs: "quorum"} {
		exchange, src := newName(), transport.Source{Group: newName(), Topics: []string{"order.*"}}
		arguments := amqp091.Table{"x-message-ttl": int32(864000000)}
		if queueType != "" {
			arguments["x-queue-type"] = queueType
		}
		declare := func(ch *amqp091.Channel) error { // as CAP 10 does
			_, err := ch.QueueDeclare(src.Group, true, false, false, false, arguments)
			return errors.Join(err, ch.ExchangeDeclare(exchange, "topic", true, false, false, false, nil), ch.QueueBind(src.Group, "order.*", exchange, false, nil))
		}
		old := client(t)
		old.on(declare)
		old.put(exchange, "order.placed", amqp091.Publishing{
			MessageId: "42", Body: []byte("1"),
			Headers: amqp091.Table{"cap-msg-id": "42", "cap-msg-name": "order.placed", "cap-callback-name": nil},
		})
		old.on(func(ch *amqp091.Channel) error { // it stops without an acknowledgement
			_, _, err := ch.Get(src.Group, false)
			return err
		})
		if m := receive(t, open(t, rabbitmq.Config{Exchange: exchange, Queue: kind}), src).nextAcked(); m.ID != "42" || m.Topic != "order.placed" {
			t.Errorf("received %+v", m)
		}
		old.on(declare)
	}
}

// TestBindingsAreOnlyAdded by a start, and removed by Unbind.
func TestBindingsAreOnlyAdded(t *testing.T) {
	t.Parallel()
	group := newName()
	tr := open(t, rabbitmq.Config{})
	c := receive(t, tr, transport.Source{Group: group, Topics: []string{"a", "b", "last"}})
	must(t, tr.Declare(t.Context(), transport.Source{Group: group, Topics: []string{"b"}}))
	stored(t, tr.Send(t.Context(), []*transport.Message{message("a", "x")}))
	c.nextAcked()
	must(t, tr.Unbind(t.Context(), group, "a", "never bound"))
	wantError(t, tr.Send(t.Context(), []*transport.Message{message("a", "x")})[0], transport.ErrUnroutable)
	if err := tr.Unbind(t.Context(), group+".v1", "b"); !errors.Is(err, rabbitmq.ErrNoGroup) || errors.Is(err, transport.ErrUnavailable) {
		t.Errorf("a group that is not there: %v, want ErrNoGroup", err)
	}
	c.nothing(tr, "last")
}

func TestUnbindFindsTheExchangeOfAVersion(t *testing.T) {
	t.Parallel()
	group := newName() + ".v2"
	tr := open(t, rabbitmq.Config{})
	tr.groups.Store(group, nil)
	bound := tr.ForVersion("v2").(*rabbitmq.Transport)
	must(t, bound.Declare(t.Context(), transport.Source{Group: group, Topics: []string{"a", "b"}}))
	must(t, tr.Unbind(t.Context(), group, "a"))
	wantError(t, bound.Send(t.Context(), []*transport.Message{message("a", "x")})[0], transport.ErrUnroutable)
	stored(t, bound.Send(t.Context(), []*transport.Message{message("b", "x")}))
}

// TestQueueWithoutALimitIsTaken as it is: watermill-amqp makes such ones.
func TestQueueWithoutALimitIsTaken(t *testing.T) {
	t.Parallel()
	group := newName()
	r := client(t)
	r.declare(group, amqp091.Table{"x-queue-type": "quorum"})
	var log bytes.Buffer
	tr := open(t, rabbitmq.Config{Logger: slog.New(slog.NewTextHandler(&log, nil)), RefreshInterval: 10 * time.Millisecond})
	c := receive(t, tr, transport.Source{Group: group, Topics: []string{"a"}})
	for range 10 {
		stored(t, tr.Send(t.Context(), []*transport.Message{message("a", "x")}))
		c.nextAcked()
	}
	c.stop() // no more writes
	if text := log.String(); !strings.Contains(text, "x-delivery-limit") || strings.Contains(text, "redeclaring the queue failed") {
		t.Errorf("the log says %q", text)
	}
}

func TestGroupsDoNotShareAQueue(t *testing.T) {
	t.Parallel()
	queue := newName()
	tr := open(t, rabbitmq.Config{AMQP: wmamqp.Config{Queue: wmamqp.QueueConfig{GenerateName: wmamqp.GenerateQueueNameConstant(queue), Durable: true}}})
	must(t, tr.Declare(t.Context(), transport.Source{Group: queue, Topics: []string{"a"}}))
	wantSetupError(t, tr.Transport.Declare(t.Context(), transport.Source{Group: "other", Topics: []string{"a"}}), queue)
}

// builder is a TopologyBuilder of a user's own.
type builder struct {
	wmamqp.DefaultTopologyBuilder

	built chan wmamqp.BuildTopologyParams
}

func (b *builder) BuildTopology(ch *amqp091.Channel, p wmamqp.BuildTopologyParams, c wmamqp.Config, l watermill.LoggerAdapter) error {
	b.built <- p
	return b.DefaultTopologyBuilder.BuildTopology(ch, p, c, l)
}

// TestWatermillConfig: what users of watermill-amqp bring works, and what they
// send with its Marshaler arrives.
func TestWatermillConfig(t *testing.T) {
	t.Parallel()
	exchange, group := newName(), newName()
	b := &builder{built: make(chan wmamqp.BuildTopologyParams, 10)}
	whole := wmamqp.NewDurableTopicConfig(testenv.RabbitMQ(t), exchange, "")
	whole.Queue.GenerateName = wmamqp.GenerateQueueNameTopicNameWithSuffix("x")
	whole.TopologyBuilder = b
	cfg := rabbitmq.FromWatermill(whole)
	cfg.Exchange = "" // its own GenerateName is used
	cfg.DialTimeout = wait
	tr := &tidy{Transport: rabbitmq.New(cfg)}
	must(t, tr.Validate())
	t.Cleanup(func() {
		_ = tr.Close()
		r := client(t)
		r.deleteQueue(group + "_x")
		r.deleteExchange(exchange)
	})
	c := receive(t, tr, transport.Source{Group: group, Topics: []string{"a.*"}})
	if p := <-b.built; p.Topic != "a.*" || p.QueueName != group+"_x" || p.ExchangeName != exchange || p.RoutingKey != "a.*" {
		t.Errorf("topology built with %+v", p)
	}
	msg := watermillMessage(newID(), "payload")
	msg.Metadata["k"] = "v"
	must(t, tr.Publish("a.b", msg))
	if m := c.nextAcked(); m.ID != msg.UUID || m.Topic != "a.b" || string(m.Body) != "payload" || m.Headers["k"] != "v" {
		t.Errorf("message is %+v", m)
	}
	wantError(t, tr.Publish("unbound", msg), transport.ErrUnroutable, msg.UUID)
	passedOn := watermillMessage(newID(), "payload")
	passedOn.Metadata = wmmessage.Metadata{transport.HeaderID: msg.UUID, transport.HeaderTopic: "a.b"}
	must(t, tr.Publish("a.d", passedOn))
	if m := c.nextAcked(); m.ID != passedOn.UUID || m.Topic != "a.d" {
		t.Errorf("what was passed on has the id %s and the topic %s, want %s and a.d", m.ID, m.Topic, passedOn.UUID)
	}
	// A foreign message that its Marshaler cannot read (a header that is no
	// string) arrives all the same.
	r := client(t)
	r.put(exchange, "a.c", amqp091.Publishing{MessageId: "7", Headers: amqp091.Table{"n": int32(1)}})
	if m := c.nextAcked(); m.ID != "7" || m.Topic != "a.c" || m.Headers["n"] != "1" {
		t.Errorf("message is %+v", m)
	}
}

// wild panics wherever it is called.
type wild struct{ rabbitmq.Marshaler }

func (wild) Unmarshal(amqp091.Delivery) (*wmmessage.Message, error) { panic("wild") }

func (wild) ExchangeDeclare(*amqp091.Channel, string, wmamqp.Config) error { panic("wild") }

func (wild) BuildTopology(*amqp091.Channel, wmamqp.BuildTopologyParams, wmamqp.Config, watermill.LoggerAdapter) error {
	panic("wild")
}

// TestPanicsOfTheUsersCode lose nothing and leave nothing behind.
func TestPanicsOfTheUsersCode(t *testing.T) {
	t.Parallel()
	src := transport.Source{Group: newName(), Topics: []string{"a"}, Window: 5}
	tr := open(t, rabbitmq.Config{AMQP: wmamqp.Config{Marshaler: wild{}}})
	must(t, tr.Declare(t.Context(), src))
	m := message("a", "x")
	stored(t, tr.Send(t.Context(), []*transport.Message{m}))
	func() {
		defer func() { _ = recover() }()
		_ = tr.Receive(t.Context(), src, func(context.Context, []transport.Delivery) { panic("in deliver") })
		t.Error("the panic of deliver was swallowed")
	}()
	if got := receive(t, tr, src).nextAcked(); got.ID != m.ID || got.Topic != "a" {
		t.Errorf("message is %+v", got)
	}
	built := open(t, rabbitmq.Config{AMQP: wmamqp.Config{TopologyBuilder: wild{}}})
	if err := built.Declare(t.Context(), src); err == nil || !strings.Contains(err.Error(), "wild") {
		t.Errorf("declare with a TopologyBuilder that panics: %v", err)
	}
	if err := built.Check(t.Context()); err == nil || !strings.Contains(err.Error(), "wild") {
		t.Errorf("check with a TopologyBuilder that panics: %v", err)
	}
}
