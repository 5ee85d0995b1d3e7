package brokers

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

// capOnNATS makes the calls of CAP's NATSConsumerClient and NATSTransport.
type capOnNATS struct {
	t    *testing.T
	conn *natsgo.Conn
	js   natsgo.JetStreamContext
	subs map[string]*natsgo.Subscription
}

func startCAPOnNATS(t *testing.T, url, group string, topics ...string) *capOnNATS {
	t.Helper()
	c := &capOnNATS{t: t, conn: natsClient(t, url).Conn(), subs: map[string]*natsgo.Subscription{}}
	c.js, _ = c.conn.JetStream() // only options can fail
	streams := map[string][]string{}
	for _, topic := range topics {
		name, _, _ := strings.Cut(topic, ".")
		streams[name] = append(streams[name], topic)
	}
	normalize := strings.NewReplacer(">", "_", ".", "_", " ", "_", "*", "_").Replace
	for name, subjects := range streams {
		cfg := &natsgo.StreamConfig{Name: name, Subjects: subjects, Storage: natsgo.MemoryStorage}
		succeed(t, func() (*natsgo.StreamInfo, error) {
			if _, err := c.js.UpdateStream(cfg); err != nil {
				_, _ = c.js.AddStream(cfg) // CAP ignores a failure
			}
			return c.js.StreamInfo(name)
		})
		for _, subject := range subjects {
			c.subs[subject] = succeed(t, func() (*natsgo.Subscription, error) {
				return c.js.QueueSubscribeSync(subject, normalize(group), natsgo.BindStream(name), natsgo.Durable(normalize(group+"-"+subject)),
					natsgo.DeliverNew(), natsgo.AckExplicit(), natsgo.AckWait(30*time.Second))
			})
		}
	}
	return c
}

func (c *capOnNATS) publish(topic string, texts ...string) {
	c.t.Helper()
	for _, text := range texts {
		header := natsgo.Header{"cap-msg-id": {text}, "cap-msg-name": {topic}, "cap-senttime": {"12/27/2026 10:00:00"}}
		succeed(c.t, func() (*natsgo.PubAck, error) {
			return c.js.PublishMsg(&natsgo.Msg{Subject: topic, Header: header, Data: []byte(strconv.Quote(text))}, natsgo.MsgId(text))
		})
	}
}

func (c *capOnNATS) next(topic string) *natsgo.Msg {
	c.t.Helper()
	msg, err := c.subs[topic].NextMsg(testwait.Timeout)
	harness.Must(c.t, err)
	return msg
}

func (c *capOnNATS) handle(topic string, n int) {
	c.t.Helper()
	for range n {
		harness.Must(c.t, c.next(topic).AckSync())
	}
}

func numbered(prefix string, from, to int) (texts []string) {
	for i := from; i < to; i++ {
		texts = append(texts, fmt.Sprint(prefix, i))
	}
	return texts
}

func subscribeAll(seen *harness.Journal, topics []string, opts ...subscribe.Option) (subs []subscribe.Subscription) {
	for _, topic := range topics {
		subs = append(subs, harness.Subscribe(topic, seen.Handle, opts...))
	}
	return subs
}

// wantNATSDrained waits until the group g has nothing left on streams.
func wantNATSDrained(t *testing.T, js jetstream.JetStream, streams ...string) {
	t.Helper()
	for _, name := range streams {
		testwait.Eventually(t, "the group has drained "+name, func() (drained bool) {
			stream, err := js.Stream(t.Context(), name)
			harness.Must(t, err)
			for c := range stream.ListConsumers(t.Context()).Info() {
				drained = drained || c.Config.Description == "g.v1" && c.NumPending == 0 && c.NumAckPending == 0
			}
			return drained
		})
	}
}

// The least subjects of docs/nats.md for a subscriber of a stream.
func natsSubscriberOf(stream string) string {
	return strings.ReplaceAll(natsCommon+`$JS.API.CONSUMER.*.gocap.> $JS.API.CONSUMER.MSG.NEXT.gocap.* $JS.ACK.> $KV.gocap_groups.>
		$JS.API.STREAM.INFO.KV_gocap_groups $JS.API.STREAM.CREATE.KV_gocap_groups $JS.API.STREAM.MSG.GET.KV_gocap_groups `, "gocap", stream)
}

func TestNATSContinuesWhereCAPStopped(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	all := []string{"order.placed", "order.paid", "payment.done"}
	for name, topics := range map[string][]string{
		"same topics": all, "ordered": all, "cluster": all, "subjects": all[:2], "wildcards": {"order.#", "payment.*"}, "least privileges": all,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, opts, streams := nats.Config{DotNetCAP: true, AllowLoss: true}, []subscribe.Option{}, []string{"order", "payment"}
			var admin string
			switch name {
			case "cluster":
				admin = startNATSCluster(t).url()
			case "least privileges":
				users := natsUser("app", natsSubscriberOf("order")+natsSubscriberOf("payment")) + natsUser("admin", ">")
				addr := configureNATS(t, "authorization { users: ["+users+"] }").Addr().String()
				admin, cfg.URL = "nats://admin:p@"+addr, "nats://app:p@"+addr
			default:
				admin = startNATS(t, nil).ClientURL()
			}
			if cfg.URL == "" {
				cfg.URL = admin
			}
			// CAP is further with order.placed than with order.paid, of which it has not finished the first.
			other := startCAPOnNATS(t, admin, "g.v1-other", all...)
			old := startCAPOnNATS(t, admin, "g.v1", all...)
			old.publish("order.paid", numbered("paid", 0, 2)...)
			old.publish("order.placed", numbered("placed", 0, 52)...)
			old.publish("payment.done", numbered("done", 0, 5)...)
			old.next("order.paid")
			old.handle("order.paid", 1)
			old.handle("order.placed", 50)
			old.handle("payment.done", 3)
			old.conn.Close()
			other.publish("order.placed", "placed52")
			other.handle("order.placed", 53)
			want := slices.Concat(numbered("paid", 0, 2), numbered("placed", 50, 53), numbered("done", 3, 5))
			switch name {
			case "ordered":
				opts = append(opts, subscribe.Ordered())
			case "subjects":
				cfg, want, streams = nats.Config{URL: admin, AllowLoss: true, Stream: "order", Subjects: []string{"order.>"}}, want[:5], streams[:1]
			}

			store, seen := newStore(), new(harness.Journal)
			buses := make([]*cap.Bus, 3)
			for i := range buses {
				buses[i] = harness.NewBus(t, store, closing(t, nats.New(cfg)), harness.WithSubscriptions(subscribeAll(seen, topics, opts...)...))
			}
			harness.Concurrently(len(buses), len(buses), func(i int) { harness.Start(t, buses[i]) })
			seen.WaitFor(t, want)
			wantNATSDrained(t, natsClient(t, admin), streams...)
			wantInbox(t, store, len(want))
			wantHealthy(t, buses...)
		})
	}
}

func TestNATSSecondRoleContinuesWhereCAPStopped(t *testing.T) {
	t.Parallel()
	url := startNATS(t, nil).ClientURL()
	old := startCAPOnNATS(t, url, "g.v1", "order.placed", "order.paid")
	old.publish("order.paid", numbered("paid", 0, 5)...)
	old.publish("order.placed", "placed")
	old.handle("order.paid", 2)
	old.conn.Close()

	g := newNATSGroup(t, nats.Config{URL: url, DotNetCAP: true, AllowLoss: true}, true)
	stop := g.start("order.placed")
	g.seen.WaitFor(t, []string{"placed"})
	stop()
	g.start("order.paid")
	want := append([]string{"placed"}, numbered("paid", 2, 5)...)
	g.seen.WaitFor(t, want)
	g.seen.Exactly(t, want)
}

func TestNATSHandoverIsReadOnce(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, js := natsConfig(t)
	cfg.DotNetCAP = true
	old := startCAPOnNATS(t, cfg.URL, "g.v1", "order.placed", "order.paid")
	old.publish("order.placed", "handled")
	old.handle("order.placed", 1)
	old.conn.Close()
	declare(t, closing(t, nats.New(cfg)), "g", "order.placed", "order.paid")
	stream, err := js.Stream(t.Context(), "order")
	harness.Must(t, err)
	for c := range stream.ListConsumers(t.Context()).Info() {
		if c.Config.Description == "g.v1" { // as after a crash between saving the position and creating the consumer
			harness.Must(t, stream.DeleteConsumer(t.Context(), c.Name))
		}
	}

	// CAP gets a new consumer, which starts behind a message that nobody has handled.
	send(t, closing(t, nats.New(cfg)), "order.placed", "unread")
	harness.Must(t, js.DeleteConsumer(t.Context(), "order", "g_v1-order_placed"))
	back := startCAPOnNATS(t, cfg.URL, "g.v1", "order.placed")
	bus, seen := listen(t, closing(t, nats.New(cfg)), "order.placed")
	seen.Wait(t, 1)
	wantNote(t, bus, "also read by .NET CAP")

	// The sequences of a new stream start again, as after a restart of the server.
	back.conn.Close()
	harness.Must(t, js.DeleteStream(t.Context(), "order"))
	send(t, closing(t, nats.New(cfg)), "order.placed", "first of the new stream")
	seen.Wait(t, 2)
	seen.Exactly(t, []string{"unread", "first of the new stream"})
}

func TestNATSRefusesToRepeatAllAfterAMessageThatCAPNeverAcknowledges(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, js := natsConfig(t)
	cfg.DotNetCAP = true
	old := startCAPOnNATS(t, cfg.URL, "g.v1", "order.placed")
	old.publish("order.placed", "stuck", "handled")
	stuck := old.next("order.placed")
	old.handle("order.placed", 1)
	for range 2000 {
		harness.Must(t, stuck.Nak())
		stuck = old.next("order.placed")
	}
	old.conn.Close()
	stream, err := js.Stream(t.Context(), "order")
	harness.Must(t, err)
	testwait.Eventually(t, "the server has seen CAP leave, and the group is refused", func() bool {
		err := closing(t, nats.New(cfg)).Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"order.placed"}})
		return err != nil && strings.Contains(err.Error(), "all later ones would run again")
	})

	harness.Must(t, stream.DeleteMsg(t.Context(), 1))
	operator := startCAPOnNATS(t, cfg.URL, "")
	testwait.Eventually(t, "CAP's consumer has dropped the message", func() bool {
		info, err := operator.js.ConsumerInfo("order", "g_v1-order_placed")
		return err == nil && info.NumAckPending == 0
	})
	send(t, closing(t, nats.New(cfg)), "order.placed", "new")
	_, seen := listen(t, closing(t, nats.New(cfg)), "order.placed")
	seen.WaitFor(t, []string{"new"})
	wantNATSDrained(t, js, "order")
	seen.Exactly(t, []string{"new"})
}

func TestNATSWaitsUntilCAPHasStopped(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, js := natsConfig(t)
	cfg.DotNetCAP = true
	old := startCAPOnNATS(t, cfg.URL, "g.v1", "order.placed")
	bus, seen := listen(t, closing(t, nats.New(cfg)), "order.placed")
	wantReason(t, bus, "g_v1-order_placed is in use")
	for _, text := range []string{"for CAP", "for Go"} {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", text, cap.WithKey("k")))
	}
	old.handle("order.placed", 1)
	old.conn.Close()
	seen.WaitFor(t, []string{"for Go"})
	wantNATSDrained(t, js, "order")
	seen.Exactly(t, []string{"for Go"})
}

func TestNATSStreamPerFirstWord(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, _ := natsConfig(t)
	cfg.DotNetCAP = true
	shop := startCAPOnNATS(t, cfg.URL, "shop.v1", "order.shipped", "invoice.sent")
	seen, tr := new(harness.Journal), closing(t, nats.New(cfg))
	bus := harness.Start(t, newBus(t, tr, subscribeAll(seen, []string{"order.placed", "payment.done"})...))
	shop.publish("order.placed", "placed")
	shop.publish("payment.done", "done")
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "payment.done", "own"))
	seen.WaitFor(t, []string{"placed", "done", "own"})
	for _, topic := range []string{"order.shipped", "invoice.sent"} {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, topic, "ours"))
		if msg := shop.next(topic); string(msg.Data) != `"ours"` || msg.Header.Get("cap-msg-name") != topic {
			t.Errorf("CAP received %+v", msg)
		}
	}
	if err := tr.Send(t.Context(), []*transport.Message{newMessage("user.created", "")})[0]; !errors.Is(err, transport.ErrUnroutable) {
		t.Errorf("Send without a stream returned %v", err)
	}

	startCAPOnNATS(t, cfg.URL, "late.v1", "order.shipped").publish("order.placed", "after CAP has set the subjects")
	seen.Wait(t, 4)
	wantHealthy(t, bus)

	if err := tr.Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"*.placed"}}); err == nil || errors.Is(err, transport.ErrUnavailable) {
		t.Errorf("Declare with a wildcard for the stream returned %v", err)
	}
	wantRefusal(t, nats.New(nats.Config{URL: cfg.URL, AllowLoss: true, DotNetCAP: true, Stream: "order"}), "excludes")
}
