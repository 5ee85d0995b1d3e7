package rocketmq

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rocketmq"
)

// An old instance keeps half of the queues while a new one has another handler in their order.
func TestRolloutAddsASubscription(t *testing.T) {
	t.Parallel()
	for _, added := range []string{"topic", "route to the same topic", "route to another topic"} {
		t.Run(added, func(t *testing.T) {
			t.Parallel()
			node := rocketnode.Shared(t)
			before := newConfig(node)
			after := before
			if added != "topic" {
				placed := rocketmq.Route{Topic: node.CreateTopic(t, rocketnode.Name(), 4), Tag: "PLACED"}
				paid := rocketmq.Route{Topic: placed.Topic, Tag: "PAID"}
				if added == "route to another topic" {
					paid.Topic = node.CreateTopic(t, rocketnode.Name(), 4)
				}
				before.Routes = map[string]rocketmq.Route{"order.placed": placed}
				after.Routes = map[string]rocketmq.Route{"order.placed": placed, "order.paid": paid}
			}
			store := memstore.New(memstore.Config{})
			var placed, paid harness.Journal
			first := harness.Subscribe("order.placed", placed.Handle, subscribe.OrderedWith("orders"))
			second := harness.Subscribe("order.paid", paid.Handle, subscribe.OrderedWith("orders"))
			publisher := start(t, after)
			harness.StartBus(t, store, open(t, before), harness.WithSubscriptions(first))
			wantPlaced := publishRounds(t, publisher, "order.placed", 0, 5)
			placed.WaitFor(t, wantPlaced)

			harness.StartBus(t, store, open(t, after), harness.WithSubscriptions(first, second))
			wantPaid := publishRounds(t, publisher, "order.paid", 0, 10)
			wantRounds(t, &placed, append(wantPlaced, publishRounds(t, publisher, "order.placed", 5, 10)...))
			wantRounds(t, &paid, wantPaid)
		})
	}
}

// The next owner of a queue receives what an old instance has skipped and not committed yet.
func TestAddedTopicDoesNotOvertakeItsSkippedMessages(t *testing.T) {
	t.Parallel()
	cfg := newConfig(rocketnode.Shared(t))
	cfg.Queues = 1
	tr := open(t, cfg)
	send(t, tr, "order.placed", "holds back the offset")
	send(t, tr, "order.paid", "first")
	send(t, tr, "order.placed", "marker")
	seen := map[string]*harness.Journal{"order.placed": {}, "order.paid": {}}
	var old sync.WaitGroup
	t.Cleanup(old.Wait)
	old.Go(func() {
		src := transport.Source{Group: "g.v1", Topics: []string{"order.placed"}, Window: 100}
		err := tr.Receive(t.Context(), src, func(_ context.Context, batch []transport.Delivery) {
			for _, d := range batch {
				seen[d.Message().Topic].Add(strings.Trim(string(d.Message().Body), `"`))
			}
		})
		if err != nil {
			t.Error(err)
		}
	})
	seen["order.placed"].WaitFor(t, []string{"marker"})
	harness.Must(t, open(t, cfg).Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"order.*"}}))
	send(t, tr, "order.paid", "second")
	seen["order.paid"].WaitFor(t, []string{"second"})
	if got := seen["order.paid"].Entries(); got[0] != "first" {
		t.Errorf("received %q, although the group's offset is before the first message", got)
	}
}

func TestKeyRunsKeepTheirOrderInASequentialGroup(t *testing.T) {
	t.Parallel()
	cfg := newConfig(rocketnode.Shared(t))
	var seen harness.Journal
	store := memstore.New(memstore.Config{})
	instance := func() *cap.Bus {
		sub := harness.Subscribe("order.placed", seen.Handle, subscribe.Sequential("orders"))
		return harness.StartBus(t, store, open(t, cfg), harness.WithSubscriptions(sub), func(o *cap.Options) { o.KeyRun = 50 })
	}
	first := instance()
	want := publishRounds(t, first, "order.placed", 0, 60)
	second := instance()
	want = append(want, publishRounds(t, second, "order.placed", 60, 120)...)
	harness.Stop(t, first)
	wantRounds(t, &seen, want)
}
