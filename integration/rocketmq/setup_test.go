package rocketmq

import (
	"strings"
	"testing"
	"time"

	"go.uber.org/fx"
	"go.uber.org/fx/fxtest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/cutover"
	"github.com/capbus/gocap/transport/rocketmq"
)

func TestTLSIsVerified(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	cfg := newConfig(node)
	cfg.URL = strings.Replace(cfg.URL, "rocketmq:", "rocketmqs:", 1)
	cfg.TLS = node.TLS.Clone()
	bus, seen := harness.Listen(t, open(t, cfg), "order.placed")
	seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 3))

	cfg.TLS = node.TLS.Clone()
	cfg.TLS.ServerName = "other.invalid"
	wantRefusal(t, cfg, "not other.invalid")
	cfg.TLS = nil
	wantRefusal(t, cfg, "failed to verify certificate")
}

func TestStartNamesTheMistake(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	placed := harness.Subscribe("order.placed", new(harness.Journal).Handle)
	good := newConfig(node)
	cfg := good
	cfg.URL = node.URL(node.NewUser(t, "Topic:"+cfg.Topic+"* Pub Sub"))
	wantRefusal(t, cfg, "mqadmin updateTopic")
	harness.Stop(t, start(t, good, placed))
	wantRefusal(t, cfg, "Group:"+cfg.Topic+"-g_v1", placed)

	cfg.URL = strings.Replace(good.URL, "@", "x@", 1)
	wantRefusal(t, cfg, "check the credentials")
	cfg.URL = node.NameServer.Addr
	wantRefusal(t, cfg, "check the credentials")

	cfg = good
	cfg.Routes = map[string]rocketmq.Route{"order.placed": {Topic: "misspelled"}}
	wantRefusal(t, cfg, "topic misspelled of Config.Routes does not exist")

	cfg = good
	send(t, open(t, cfg), "order.placed", "old")
	cfg.Groups = map[string]string{"other.v1": ""}
	wantRefusal(t, cfg, "is not in Config.Groups", placed)
	_, seen := harness.Listen(t, open(t, good), "order.placed")
	seen.Wait(t, 1)
	cfg.Groups = map[string]string{"g.v1": rocketnode.Name()}
	wantRefusal(t, cfg, "would handle 1 old messages", placed)
}

func TestDefaultSettingsAreListedWithoutAnAlert(t *testing.T) {
	t.Parallel()
	bus, _ := harness.Listen(t, open(t, newConfig(rocketnode.Shared(t))), "order.placed")
	for _, setting := range []string{"has no replica", "after 72 hours"} {
		harness.WantNote(t, bus, setting)
	}
	wantNoAttention(t, bus)
}

// A broker closes the connection of a registered producer two minutes after its last heartbeat, even during a send.
func TestConnectionsAreNotRegisteredAsProducers(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	send(t, open(t, newConfig(node)), "order.placed", "sent")
	const listProducers = 204
	_, err := rocketnode.Connect(t, node.Brokers[0]).Call(t.Context(), listProducers, map[string]string{"producerGroup": "gocap"}, nil)
	if err == nil || !strings.Contains(err.Error(), "not exist") {
		t.Errorf("listing the producers returned %v, want that there are none", err)
	}
}

func TestProvideTransport(t *testing.T) {
	t.Parallel()
	var tr transport.Transport
	app := fxtest.New(t, fx.NopLogger, cap.ProvideTransport(rocketmq.New, newConfig(rocketnode.Shared(t))), fx.Populate(&tr)).RequireStart()
	send(t, tr, "order.placed", "wired")
	app.RequireStop()
	if tr.Check(t.Context()) == nil {
		t.Error("the transport was not closed")
	}
}

func TestCutover(t *testing.T) {
	t.Parallel()
	node := rocketnode.Shared(t)
	old := open(t, newConfig(node))
	send(t, old, "order.placed", "left behind")
	bus, seen := harness.Listen(t, cutover.New(cutover.Config{SendTo: open(t, newConfig(node)), AlsoReceive: old, QuietPeriod: time.Second}), "order.*")
	want := append(harness.PublishRange(t, bus, "order.placed", 0, 3), "left behind")
	seen.WaitFor(t, want)
	harness.WantNote(t, bus, "is drained")
	seen.Exactly(t, want)
}
