package rocketmq

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestOneOfTwoBrokersIsKilled(t *testing.T) {
	t.Parallel()
	node := rocketnode.Node{RocketMQ: testenv.StartRocketMQ(t, testenv.RocketMQOptions{Brokers: 2})}
	cfg := newConfig(node)
	outbox := memstore.New(memstore.Config{})
	publisher := harness.StartBus(t, outbox, open(t, cfg))
	running, all := harness.Listen(t, open(t, cfg), "order.placed", subscribe.Ordered())
	want := publishRounds(t, publisher, "order.placed", 0, 10)
	all.WaitFor(t, want)
	want = append(want, publishRounds(t, publisher, "order.placed", 10, 20)...)
	harness.Must(t, node.Brokers[0].Kill())
	node.AwaitBrokers(t, cfg.Topic, 1)

	// These two have never seen the killed broker, which has messages that the late group has not read.
	harness.Stop(t, publisher)
	publisher = harness.StartBus(t, outbox, open(t, cfg))
	var keyed, unkeyed harness.Journal
	late := start(t, cfg,
		subscribe.To("order.placed", keyed.Handle, subscribe.Group("late"), subscribe.Ordered()),
		subscribe.To("mail.wanted", unkeyed.Handle, subscribe.Group("late")))
	want = append(want, publishRounds(t, publisher, "order.placed", 20, 30)...)
	mails := harness.PublishRange(t, publisher, "mail.wanted", 0, 100)
	unkeyed.WaitFor(t, mails)
	keyed.Wait(t, len(want)/2) // the keys of the other broker
	harness.WantNote(t, late, "on broker broker-0 are unavailable")

	harness.Must(t, node.Brokers[0].Start(t.Context()))
	wantRounds(t, &keyed, want)
	wantRounds(t, all, want)
	unkeyed.Exactly(t, mails)
	for _, bus := range []*cap.Bus{running, late, publisher} {
		wantNoAttention(t, bus)
	}

	t.Log("the name server is killed")
	harness.Must(t, node.NameServer.Kill())
	want = append(want, publishRounds(t, publisher, "order.placed", 30, 40)...)
	wantRounds(t, all, want)
	harness.Must(t, node.NameServer.Start(t.Context()))
	node.AwaitBrokers(t, cfg.Topic, 2)

	t.Log("an operator removes a broker")
	waitCommitted(t, open(t, cfg), "order.placed")
	harness.Must(t, node.Brokers[0].Kill())
	node.AwaitBrokers(t, cfg.Topic, 1)
	want = append(want, publishRounds(t, publisher, "order.placed", 40, 50)...)
	harness.WantNote(t, running, "on broker broker-0 are unavailable")
	all.Wait(t, len(want)-10*keys/2)
	harness.Must(t, rocketnode.Connect(t, node.NameServer).SetValue(t.Context(), "gocap", cfg.Topic, "broker-1:2"))
	wantRounds(t, all, want)
	wantNoAttention(t, running)
}

func TestLimitsAndRetentionOfASmallBroker(t *testing.T) {
	t.Parallel()
	node := rocketnode.Node{RocketMQ: testenv.StartRocketMQ(t, testenv.RocketMQOptions{
		Settings: []string{"maxMessageSize=100000", "mappedFileSizeCommitLog=1048576", "cleanResourceInterval=500", "flushDiskType=ASYNC_FLUSH"},
		JVM:      []string{"-Drocketmq.serialize.type=ROCKETMQ"},
	})}
	cfg := newConfig(node)
	wantRefusal(t, cfg, "set flushDiskType=SYNC_FLUSH") // also without a subscription
	cfg.AllowLoss = true
	bus, seen := harness.Listen(t, open(t, cfg), "order.placed")
	harness.WantNote(t, bus, "flushDiskType")
	wantNoAttention(t, bus)
	large := strings.Repeat("x", 150_000)
	if err := bus.Publish(t.Context(), cap.NoTx, "order.placed", large); err == nil || !strings.Contains(err.Error(), "maxMessageSize allows 100000") {
		t.Errorf("Publish returned %v", err)
	}

	tr := open(t, cfg) // it has not read the limit
	var msgs []*transport.Message
	for i, text := range []string{"before", large, "behind", "other key"} {
		msgs = append(msgs, harness.Message("order.placed", text))
		msgs[i].Headers[transport.HeaderKey] = fmt.Sprint(i / 3 * 2) // both have the same queue
	}
	if errs := tr.Send(t.Context(), msgs); !slices.EqualFunc(errs, []error{nil, transport.ErrRejected, transport.ErrBusy, nil}, errors.Is) {
		t.Errorf("Send returned %v", errs)
	}
	seen.Wait(t, 2)
	waitCommitted(t, tr, "order.placed")
	seen.Exactly(t, []string{"before", "other key"})

	harness.Must(t, bus.Pause("g"))
	testwait.Eventually(t, "the receiver ends", func() bool { return bus.Health(t.Context()).Groups[0].Receivers == 0 })
	send(t, tr, "order.placed", slices.Repeat([]string{large[:90_000]}, 30)...)
	node.Do(t, rocketnode.UpdateSettings, nil, "fileReservedTime=0")
	node.Do(t, rocketnode.DeleteExpired, nil, "")
	harness.WantReason(t, bus, "before consumer group "+cfg.Topic+"-g_v1 read them")

	next, seen := harness.Listen(t, open(t, cfg), "order.placed")
	send(t, tr, "order.placed", "after")
	seen.WaitFor(t, []string{"after"})
	harness.WantReason(t, next, "has deleted messages")
}

// The offset is beyond the queue, as after a failover to a replica that was behind.
func TestMessagesAfterATruncationAreNotSkipped(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	cfg := newConfig(node)
	cfg.Queues = 1
	tr := open(t, cfg)
	harness.Must(t, tr.Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"order.placed"}}))
	harness.Must(t, rocketnode.Connect(t, node.Brokers[0]).Commit(t.Context(), remoting.Queue{Topic: cfg.Topic}, cfg.Topic+"-g_v1", 100))
	send(t, tr, "order.placed", "a", "b")
	bus, seen := harness.Listen(t, tr, "order.placed")
	seen.WaitFor(t, []string{"a", "b"})
	harness.WantReason(t, bus, "has lost the newest messages")
}

func TestRecreatedTopicIsReadFromItsStart(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	cfg := newConfig(node)
	cfg.Queues = 1
	cfg.RefreshInterval = time.Minute
	bus, seen := harness.Listen(t, open(t, cfg), "order.placed")
	seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 2))
	waitCommitted(t, open(t, cfg), "order.placed")
	node.Do(t, rocketnode.DeleteTopic, remoting.Fields{"topic": cfg.Topic}, "")
	node.CreateTopic(t, cfg.Topic, 1)
	time.Sleep(2 * time.Second) // the least that an operator's two commands take
	seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 2, 10))
	harness.WantReason(t, bus, "has lost the newest messages")
}

func TestResetOffsetsAreNoLoss(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	cfg := newConfig(node)
	tr := open(t, cfg)
	first, seen := harness.Listen(t, tr, "order.placed")
	want := publishRounds(t, first, "order.placed", 0, 3)
	seen.WaitFor(t, want)
	waitCommitted(t, tr, "order.placed")
	harness.Stop(t, first)

	bus, seen := harness.Listen(t, tr, "order.placed") // with an empty inbox
	seen.WaitFor(t, publishRounds(t, bus, "order.placed", 3, 4))
	node.Do(t, rocketnode.ResetOffsets, remoting.Fields{"topic": cfg.Topic, "group": cfg.Topic + "-g_v1", "timestamp": "1", "isForce": "true"}, "")
	publishRounds(t, bus, "order.placed", 4, 5)
	seen.WaitFor(t, want)
	wantNoAttention(t, bus)
}

func TestUnreadableBodyIsKeptAsFailed(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	cfg := newConfig(node)
	cfg.Queues = 1
	bus, seen := harness.Listen(t, open(t, cfg), "#", subscribe.Codec(transport.Bytes), subscribe.Sequential("all"))
	const sendMessage = 310
	node.Do(t, sendMessage, remoting.Fields{ // f marks the body as compressed
		"a": "g", "b": cfg.Topic, "c": cfg.Topic, "d": "1", "e": "0", "f": "1", "g": "0", "h": "0", "i": "TAGS\x01order.placed",
	}, "no zlib")
	send(t, open(t, cfg), "order.placed", "after")
	seen.Wait(t, 1)
	harness.WantNote(t, bus, "the compressed body is invalid")
	seen.Exactly(t, []string{`"after"`})
	op, err := bus.Operator()
	harness.Must(t, err)
	page, err := op.List(t.Context(), operator.Filter{Box: operator.Received}, operator.Page{Limit: 10})
	harness.Must(t, err)
	if len(page.Messages) != 2 || !slices.ContainsFunc(page.Messages, func(m *operator.Message) bool { return m.State == operator.Failed }) {
		t.Errorf("the inbox has %+v, want a failed message and the next", page.Messages)
	}
}
