package rocketmq

import (
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// Starting a cluster is costly, so the conditions share one, and each has its own topic.
//
//nolint:tparallel,paralleltest // they stop the same broker
func TestOneOfTwoBrokersIsUnusable(t *testing.T) {
	t.Parallel()
	node := rocketnode.Node{RocketMQ: testenv.StartRocketMQ(t, testenv.RocketMQOptions{Brokers: 2})}
	t.Run("read-only topic", func(t *testing.T) { checkReadOnlyTopic(t, node) })
	t.Run("forgotten list", func(t *testing.T) { checkForgottenList(t, node) })
	t.Run("retired first broker", func(t *testing.T) { checkRetiredFirstBroker(t, node) })
}

func checkReadOnlyTopic(t *testing.T, node rocketnode.Node) {
	t.Helper()
	cfg := newConfig(node)
	var seen harness.Journal
	bus := harness.StartBus(t, memstore.New(memstore.Config{}), open(t, cfg),
		harness.WithSubscriptions(harness.Subscribe("order.placed", seen.Handle, subscribe.Ordered())),
		func(o *cap.Options) { o.StallTimeout = 3 * time.Second })
	broker := rocketnode.Connect(t, node.Brokers[0])
	_, err := broker.Call(t.Context(), rocketnode.UpdateTopic, remoting.Fields{
		"topic": cfg.Topic, "defaultTopic": cfg.Topic, "readQueueNums": "2", "writeQueueNums": "2", "perm": "4", "topicFilterType": "SINGLE_TAG", "order": "false",
	}, nil)
	harness.Must(t, err)
	var want []string
	testwait.Eventually(t, "Health reports the stall, although other keys are sent", func() bool {
		round := len(want) / keys
		want = append(want, publishRounds(t, bus, "order.placed", round, round+1)...)
		time.Sleep(200 * time.Millisecond)
		return harness.Mentions(bus.Health(t.Context()).Reasons, "sending the refused messages of topic order.placed")
	})
	harness.Must(t, broker.CreateTopic(t.Context(), cfg.Topic, 2))
	wantRounds(t, &seen, want)
	wantNoAttention(t, bus)
}

func checkForgottenList(t *testing.T, node rocketnode.Node) {
	t.Helper()
	cfg := newConfig(node)
	publisher := start(t, cfg)
	want := publishRounds(t, publisher, "order.placed", 0, 3)
	harness.Must(t, publisher.Flush(t.Context()))
	harness.Must(t, node.Brokers[0].Kill())
	node.AwaitBrokers(t, cfg.Topic, 1)
	_, err := rocketnode.Connect(t, node.NameServer).Call(t.Context(), rocketnode.DeleteValue, remoting.Fields{"namespace": "gocap", "key": cfg.Topic}, nil)
	harness.Must(t, err)

	consumer, seen := harness.Listen(t, open(t, cfg), "order.placed", subscribe.Ordered())
	seen.Wait(t, len(want)/2)
	want = append(want, publishRounds(t, publisher, "order.placed", 3, 6)...)
	seen.Wait(t, len(want)/2)
	harness.WantNote(t, consumer, "on broker broker-0 are unavailable")
	harness.Must(t, node.Brokers[0].Start(t.Context()))
	wantRounds(t, seen, want)
}

func checkRetiredFirstBroker(t *testing.T, node rocketnode.Node) {
	t.Helper()
	cfg := newConfig(node)
	for topic, queues := range map[string]int{cfg.Topic: 2, cfg.Topic + "-patterns": 1} { // as when it was the only broker
		harness.Must(t, rocketnode.Connect(t, node.Brokers[0]).CreateTopic(t.Context(), topic, queues))
		node.AwaitBrokers(t, topic, 1)
	}
	first, seen := harness.Listen(t, open(t, cfg), "order.placed", subscribe.Ordered())
	wantRounds(t, seen, publishRounds(t, first, "order.placed", 0, 2))
	harness.Must(t, rocketnode.Connect(t, node.Brokers[1]).CreateTopic(t.Context(), cfg.Topic, 2))
	node.AwaitBrokers(t, cfg.Topic, 2)
	harness.Must(t, node.Brokers[0].Kill())
	node.AwaitBrokers(t, cfg.Topic, 1)
	harness.WantNote(t, first, "on broker broker-0 are unavailable") // it has added broker-1 to the list, and writes that no more
	harness.Must(t, rocketnode.Connect(t, node.NameServer).SetValue(t.Context(), "gocap", cfg.Topic, "broker-1:2"))
	harness.Stop(t, first)

	bus, seen := harness.Listen(t, open(t, cfg), "order.placed", subscribe.Ordered())
	wantRounds(t, seen, publishRounds(t, bus, "order.placed", 2, 4))
	wantNoAttention(t, bus)
}

//nolint:tparallel,paralleltest // they stop the same servers
func TestTwoNameServers(t *testing.T) {
	t.Parallel()
	node := rocketnode.Node{RocketMQ: testenv.StartRocketMQ(t, testenv.RocketMQOptions{Brokers: 2, Second: true, Settings: []string{"registerNameServerPeriod=10000"}})}
	t.Run("missed first start", func(t *testing.T) { checkMissedFirstStart(t, node) })
	t.Run("renamed broker", func(t *testing.T) { checkRenamedBroker(t, node) })
}

func checkMissedFirstStart(t *testing.T, node rocketnode.Node) {
	t.Helper()
	cfg := newConfig(node)
	cfg.URL = node.NameServers()
	harness.Must(t, node.Second.Kill())
	first := start(t, cfg)
	want := publishRounds(t, first, "order.placed", 0, 3)
	harness.Must(t, first.Flush(t.Context()))
	harness.Must(t, node.Second.Start(t.Context()))
	second := rocketnode.Connect(t, node.Second)
	testwait.Eventually(t, "the second name server has the brokers and the list", func() bool {
		first.Health(t.Context())
		brokers, _ := second.Route(t.Context(), cfg.Topic)
		list, _ := second.Value(t.Context(), "gocap", cfg.Topic)
		return len(brokers) == 2 && list != ""
	})
	harness.Stop(t, first)

	harness.Must(t, node.NameServer.Kill())
	harness.Must(t, node.Brokers[0].Kill())
	testwait.Eventually(t, "the second name server misses a broker", func() bool {
		brokers, err := second.Route(t.Context(), cfg.Topic)
		return err == nil && len(brokers) == 1
	})
	bus, seen := harness.Listen(t, open(t, cfg), "order.placed", subscribe.Ordered())
	want = append(want, publishRounds(t, bus, "order.placed", 3, 6)...)
	seen.Wait(t, len(want)/2)
	harness.WantNote(t, bus, "on broker broker-0 are unavailable")
	harness.Must(t, node.NameServer.Start(t.Context()))
	harness.Must(t, node.Brokers[0].Start(t.Context()))
	wantRounds(t, seen, want)
	wantNoAttention(t, bus)
}

func checkRenamedBroker(t *testing.T, node rocketnode.Node) {
	t.Helper()
	cfg := newConfig(node)
	cfg.URL = node.NameServers()
	var seen harness.Journal
	bus := harness.StartBus(t, memstore.New(memstore.Config{}), open(t, cfg),
		harness.WithSubscriptions(harness.Subscribe("order.placed", seen.Handle, subscribe.Ordered())),
		func(o *cap.Options) { o.StallTimeout = 3 * time.Second })
	want := publishRounds(t, bus, "order.placed", 0, 2)
	wantRounds(t, &seen, want)
	harness.Must(t, node.Rename(t.Context(), 0, "renamed"))
	testwait.Eventually(t, "Health reports the stall, although other keys are sent", func() bool {
		round := len(want) / keys
		want = append(want, publishRounds(t, bus, "order.placed", round, round+1)...)
		time.Sleep(200 * time.Millisecond)
		return harness.Mentions(bus.Health(t.Context()).Reasons, "sending the refused messages of topic order.placed")
	})
	for _, server := range []*testenv.Server{node.NameServer, node.Second} {
		harness.Must(t, rocketnode.Connect(t, server).SetValue(t.Context(), "gocap", cfg.Topic, "broker-1:2;renamed:2"))
		if server == node.NameServer {
			harness.WantNote(t, bus, "the name servers disagree")
		}
	}
	seen.WaitFor(t, want) // a change of the list moves keys, so their order is not promised
	seen.Exactly(t, want)
	wantNoAttention(t, bus)
}
