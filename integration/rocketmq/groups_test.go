package rocketmq

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/rocketmq"
)

func storedTopics(t *testing.T, bus *cap.Bus) (topics []string) {
	t.Helper()
	op, err := bus.Operator()
	harness.Must(t, err)
	page, err := op.List(t.Context(), operator.Filter{Box: operator.Received}, operator.Page{Limit: 100})
	harness.Must(t, err)
	for _, m := range page.Messages {
		topics = append(topics, m.Topic)
	}
	return topics
}

func TestUnbindEndsARemovedSubscription(t *testing.T) {
	t.Parallel()
	for _, layout := range []string{"own topic", "routes"} {
		t.Run(layout, func(t *testing.T) {
			t.Parallel()
			node := rocketnode.Shared(t)
			cfg := newConfig(node)
			cfg.Queues = 1
			if layout == "routes" {
				topic := node.CreateTopic(t, rocketnode.Name(), 1)
				cfg.Routes = map[string]rocketmq.Route{"order.placed": {Topic: topic, Tag: "PLACED"}, "order.paid": {Topic: topic, Tag: "PAID"}}
			}
			var seen harness.Journal
			placed := harness.Subscribe("order.placed", seen.Handle)
			paid := harness.Subscribe("order.paid", seen.Handle)
			harness.Stop(t, start(t, cfg, placed, paid))
			tr := open(t, cfg)
			sendBoth := func(marker string) {
				send(t, tr, "order.paid", "paid")
				send(t, tr, "order.placed", marker)
				seen.WaitFor(t, []string{marker})
			}
			running := start(t, cfg, placed)
			sendBoth("bound")

			if err := tr.Unbind(t.Context(), "g", "order.paid"); !errors.Is(err, rocketmq.ErrNoGroup) {
				t.Errorf("Unbind of an unknown group returned %v", err)
			}
			harness.Must(t, tr.Unbind(t.Context(), "g.v1", "order.paid", "unknown"))
			harness.Must(t, tr.Unbind(t.Context(), "g.v1", "order.paid"))
			time.Sleep(time.Second) // receivers rely on what they have read for a quarter of that
			sendBoth("unbound")
			harness.SameElements(t, storedTopics(t, running), []string{"order.paid", "order.placed", "order.placed"})
			waitCommitted(t, tr, "order.placed")
			harness.Stop(t, running)

			restarted := start(t, cfg, placed)
			sendBoth("restarted")
			harness.SameElements(t, storedTopics(t, restarted), []string{"order.placed"})

			harness.Stop(t, start(t, cfg, placed, paid))
			sendBoth("bound again")
			if topics := storedTopics(t, restarted); !harness.Mentions(topics, "order.paid") {
				t.Errorf("after the subscription has returned, the old instance has stored only %q", topics)
			}
		})
	}
}

func TestGroupWithoutAnOffsetIsRefused(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	cfg := newConfig(node)
	group := rocketnode.Name()
	orders := node.CreateTopic(t, rocketnode.Name(), 2)
	payments := node.CreateTopic(t, rocketnode.Name(), 1)
	cfg.Groups = map[string]string{"g.v1": group}
	cfg.Routes = map[string]rocketmq.Route{"order.placed": {Topic: orders}, "order.paid": {Topic: payments}}
	produce(t, node, orders, "old")
	produce(t, node, payments, "old")
	node.Do(t, rocketnode.UpdateGroup, nil, `{"groupName":"`+group+`"}`)
	commit := func(topic string, queue int, offset int64) {
		harness.Must(t, rocketnode.Connect(t, node.Brokers[0]).Commit(t.Context(), remoting.Queue{Topic: topic, ID: queue}, group, offset))
	}
	var seen harness.Journal
	placed := harness.Subscribe("order.placed", seen.Handle)
	paid := harness.Subscribe("order.paid", seen.Handle)

	commit(orders, 1, 0) // a DefaultLitePullConsumer commits only the queues that it has polled
	wantRefusal(t, cfg, "topic "+orders+", so it would handle 1 old messages", placed)
	commit(orders, 0, 1)
	harness.Stop(t, start(t, cfg, placed))

	wantRefusal(t, cfg, "topic "+payments+", so it would handle 1 old messages", placed, paid)
	commit(payments, 0, 1)
	start(t, cfg, placed, paid)
	produce(t, node, orders, "placed")
	produce(t, node, payments, "paid")
	seen.Wait(t, 2)
	seen.Exactly(t, []string{"placed", "paid"})
}

func TestSuspendedGroupStartsAndWaits(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"", rocketnode.Name()} {
		t.Run(fmt.Sprint("existing=", name != ""), func(t *testing.T) {
			t.Parallel()
			node := rocketnode.Shared(t)
			cfg := newConfig(node)
			cfg.Groups = map[string]string{"g.v1": name}
			group := cmp.Or(name, cfg.Topic+"-g_v1")
			enable := func(on bool) {
				node.Do(t, rocketnode.UpdateGroup, nil, fmt.Sprintf(`{"groupName":%q,"consumeEnable":%t}`, group, on))
			}
			first, _ := harness.Listen(t, open(t, cfg), "order.placed")
			harness.Stop(t, first)
			enable(false)

			bus, seen := harness.Listen(t, open(t, cfg), "order.placed")
			harness.WantReason(t, bus, "suspended; resume it with mqadmin updateSubGroup")
			want := harness.PublishRange(t, bus, "order.placed", 0, 3)
			harness.Must(t, bus.Flush(t.Context()))
			enable(true)
			seen.WaitFor(t, want)
			wantNoAttention(t, bus)
		})
	}
}

// An old instance can be the first to receive when the group is resumed.
func TestSubscriptionThatIsAddedWhileSuspendedIsNotSkipped(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	cfg := newConfig(node)
	cfg.Queues = 1
	update := `{"groupName":"` + cfg.Topic + `-g_v1","consumeEnable":%t}`
	node.Do(t, rocketnode.UpdateGroup, nil, fmt.Sprintf(update, false))
	added, _ := harness.Listen(t, open(t, cfg), "order.paid")
	harness.Stop(t, added)
	tr := open(t, cfg)
	send(t, tr, "order.paid", "paid")
	send(t, tr, "order.placed", "placed")
	node.Do(t, rocketnode.UpdateGroup, nil, fmt.Sprintf(update, true))
	old, seen := harness.Listen(t, tr, "order.placed")
	seen.Wait(t, 1)
	harness.SameElements(t, storedTopics(t, old), []string{"order.paid", "order.placed"})
}

// The queue has lost its end and has grown again, so the group's offset is within the new messages.
// This is the manual's step after a power failure.
func TestResetAfterALostTailFindsTheNewMessages(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	cfg := newConfig(node)
	cfg.Queues = 1
	group := cfg.Topic + "-g_v1"
	first, _ := harness.Listen(t, open(t, cfg), "order.placed")
	harness.Stop(t, first)
	failure := time.Now().Add(-time.Minute)
	harness.Must(t, rocketnode.Connect(t, node.Brokers[0]).Commit(t.Context(), remoting.Queue{Topic: cfg.Topic}, group, 2))
	want := []string{"a", "b", "c"}
	send(t, open(t, cfg), "order.placed", want...)

	node.Do(t, rocketnode.ResetOffsets, remoting.Fields{"topic": cfg.Topic, "group": group, "timestamp": strconv.FormatInt(failure.UnixMilli(), 10), "isForce": "true"}, "")
	bus, seen := harness.Listen(t, open(t, cfg), "order.placed", subscribe.Sequential("orders"))
	seen.WaitFor(t, want)
	wantNoAttention(t, bus)
}
