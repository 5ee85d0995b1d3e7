package rocketmq

import (
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/cutover"
	"github.com/capbus/gocap/transport/rocketmq"
)

// produce stores a foreign message in the first queue of a topic. It waits until the queue has the
// message, because the broker confirms a send before that.
func produce(t *testing.T, node rocketnode.Node, topic, text string, properties ...string) {
	t.Helper()
	var encoded []byte
	for i := 0; i+1 < len(properties); i += 2 {
		encoded = remoting.AppendProperty(encoded, properties[i], properties[i+1])
	}
	batch := remoting.AppendMessage(nil, encoded, []byte(`"`+text+`"`))
	broker := rocketnode.Connect(t, node.Brokers[0])
	queue := remoting.Queue{Topic: topic}
	before, err := broker.MaxOffset(t.Context(), queue)
	harness.Must(t, err)
	harness.Must(t, broker.Send(t.Context(), queue, batch))
	testwait.Eventually(t, "the queue has the message", func() bool {
		after, err := broker.MaxOffset(t.Context(), queue)
		return err == nil && after > before
	})
}

func TestRouteWithoutATagLeavesTheTagsOfOtherRoutes(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	cfg := newConfig(node)
	topic := node.CreateTopic(t, rocketnode.Name(), 1)
	cfg.Routes = map[string]rocketmq.Route{"order.changed": {Topic: topic}, "order.refunded": {Topic: topic, Tag: "REFUNDED"}}
	produce(t, node, topic, "refunded", "TAGS", "REFUNDED")
	produce(t, node, topic, "placed", "TAGS", "PLACED")
	_, seen := harness.Listen(t, open(t, cfg), "order.changed", subscribe.Sequential("orders"))
	seen.WaitFor(t, []string{"placed"})
	seen.Exactly(t, []string{"placed"})
}

func TestForeignMessagesThatShareAnID(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	cfg := newConfig(node)
	topic := node.CreateTopic(t, rocketnode.Name(), 1)
	cfg.Routes = map[string]rocketmq.Route{"order.changed": {Topic: topic}}
	for range 2 { // the producer retries
		// Java keeps the id of a Message that is changed and sent again.
		produce(t, node, topic, "first", "UNIQ_KEY", "1")
		produce(t, node, topic, "second", "UNIQ_KEY", "1")
		produce(t, node, topic, "second", "UNIQ_KEY", "1", "TAGS", "PAID")
		// RocketMQ 4.9 appends the properties of a batch, to which Java's client 5 gives an id.
		produce(t, node, topic, "batched", "UNIQ_KEY", "2", "UNIQ_KEY", "batch")
		produce(t, node, topic, "batched", "UNIQ_KEY", "3", "UNIQ_KEY", "batch")
	}
	produce(t, node, topic, "last")
	_, seen := harness.Listen(t, open(t, cfg), "order.changed", subscribe.Sequential("orders"))
	seen.WaitFor(t, []string{"last"})
	seen.Exactly(t, []string{"first", "second", "second", "batched", "batched", "last"})
}

func TestExistingGroupWithLeastPrivileges(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	cfg := newConfig(node)
	topic := node.CreateTopic(t, rocketnode.Name(), 1)
	group := rocketnode.Name()
	node.CreateTopic(t, "%RETRY%"+group, 1)
	cfg.Routes = map[string]rocketmq.Route{"order.placed": {Topic: topic}}
	cfg.Groups = map[string]string{"g.v1": group}
	cfg.URL = node.URL(node.NewUser(t, "Topic:"+topic+" Sub", "Group:"+group+" Sub", "Topic:"+node.CreateTopic(t, cfg.Topic+"-patterns", 1)+" Pub Sub"))
	tr := open(t, cfg)
	bus, seen := harness.Listen(t, tr, "order.placed")
	produce(t, node, topic, "placed")
	seen.WaitFor(t, []string{"placed"})
	waitCommitted(t, tr, "order.placed")
	wantNoAttention(t, bus)
}

func TestCutoverToARoute(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	cfg := newConfig(node)
	old := open(t, cfg)
	send(t, old, "order.placed", "a", "b")
	cfg.Routes = map[string]rocketmq.Route{"order.placed": {Topic: node.CreateTopic(t, rocketnode.Name(), 2)}}
	bus, seen := harness.Listen(t, cutover.New(cutover.Config{SendTo: open(t, cfg), AlsoReceive: old, QuietPeriod: time.Second}), "order.placed")
	want := append(publishRounds(t, bus, "order.placed", 0, 2), "a", "b")
	seen.WaitFor(t, want)
	harness.WantNote(t, bus, "is drained")
	seen.Exactly(t, want)
}
