package brokers

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

// wantNATSReplicas declares a group, and checks the stream and the bucket that this creates.
func wantNATSReplicas(t *testing.T, cfg nats.Config, want int) adapter {
	t.Helper()
	tr := closing(t, nats.New(cfg))
	testwait.Eventually(t, "the group is declared", func() bool {
		return tr.Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"order.placed"}}) == nil
	})
	js := natsClient(t, cfg.URL)
	for _, name := range []string{"gocap", "KV_gocap_groups"} {
		stream := succeed(t, func() (jetstream.Stream, error) { return js.Stream(t.Context(), name) })
		if got := stream.CachedInfo().Config.Replicas; got != want {
			t.Errorf("stream %s has %d replicas, want %d", name, got, want)
		}
	}
	return tr
}

func TestNATSStreamOutlastsANode(t *testing.T) {
	t.Parallel()
	nodes := startNATSCluster(t)
	tr := wantNATSReplicas(t, nats.Config{URL: nodes.url(), AckWait: lease}, 3)
	publisher := harness.Start(t, newBus(t, tr))
	want := harness.PublishRange(t, publisher, "order.placed", 0, 100)
	waitSent(t, publisher)
	nodes.leader(t, "gocap").Shutdown()
	_, seen := listen(t, tr, "order.placed")
	seen.WaitFor(t, append(want, harness.PublishRange(t, publisher, "order.placed", 100, 110)...))
}

func TestNATSReplicasFitTheCluster(t *testing.T) {
	t.Parallel()
	t.Run("AllowLoss", func(t *testing.T) {
		t.Parallel()
		wantNATSReplicas(t, nats.Config{URL: startNATSCluster(t).url(), AllowLoss: true}, 1)
	})
	t.Run("a node is down", func(t *testing.T) {
		t.Parallel()
		nodes := startNATSCluster(t)
		nodes[2].Shutdown()
		send(t, wantNATSReplicas(t, nats.Config{URL: nodes[:2].url()}, 3), "order.placed", "")
	})
	t.Run("two nodes take streams", func(t *testing.T) {
		t.Parallel()
		tags := []string{"!jetstream"}
		nodes := startNATSCluster(t, func(o *server.Options) {
			o.Tags = tags
			tags = nil
		})
		tr := wantNATSReplicas(t, nats.Config{URL: nodes.url()}, 2)
		wantNote(t, harness.Start(t, newBus(t, tr)), "has two replicas")
	})
	t.Run("the account has only single streams", func(t *testing.T) {
		t.Parallel()
		nodes := startNATSCluster(t)
		for _, node := range nodes {
			harness.Must(t, node.GlobalAccount().UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{
				"R1": {MaxMemory: -1, MaxStore: -1, MaxStreams: -1, MaxConsumers: -1, MaxAckPending: -1},
			}))
		}
		wantVerdict(t, nats.Config{URL: nodes.url()}, "allows only one replica")
		wantNATSReplicas(t, nats.Config{URL: nodes.url(), AllowLoss: true}, 1)
	})
	t.Run("a single server has room for one copy", func(t *testing.T) {
		t.Parallel()
		url := configureNATS(t, natsAccount("max_file: 2MB")).ClientURL()
		wantVerdict(t, nats.Config{URL: url, MaxBytes: 1 << 20}, "Config.AllowLoss")
		wantNATSReplicas(t, nats.Config{URL: url, AllowLoss: true, MaxBytes: 1 << 20}, 1)
	})
	t.Run("a single leaf node has room for one copy", func(t *testing.T) {
		t.Parallel()
		port := testenv.FreePort(t)
		hub := startNATS(t, func(o *server.Options) {
			o.JetStream = false
			o.LeafNode = server.LeafNodeOpts{Host: "127.0.0.1", Port: port}
		})
		leaf := configureNATS(t, natsAccount("max_file: 2MB")+fmt.Sprintf("\nleafnodes { remotes: [{url: \"nats://127.0.0.1:%d\", account: A}] }", port))
		testwait.Eventually(t, "the leaf node is connected", func() bool { return hub.NumLeafNodes() == 1 })
		if natsClient(t, leaf.ClientURL()).Conn().ConnectedClusterName() == "" {
			t.Fatal("the leaf node names no cluster")
		}
		wantVerdict(t, nats.Config{URL: leaf.ClientURL(), MaxBytes: 1 << 20}, "Config.AllowLoss")
		roundTrip(t, wantNATSReplicas(t, nats.Config{URL: leaf.ClientURL(), AllowLoss: true, MaxBytes: 1 << 20}, 1))
	})
	t.Run("a cluster has room for one copy", func(t *testing.T) {
		t.Parallel()
		nodes := startNATSCluster(t)
		for _, node := range nodes {
			harness.Must(t, node.GlobalAccount().UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{
				"": {MaxMemory: -1, MaxStore: 2 << 20, MaxStreams: -1, MaxConsumers: -1, MaxAckPending: -1},
			}))
		}
		tr := closing(t, nats.New(nats.Config{URL: nodes.url(), MaxBytes: 1 << 20}))
		var err error
		testwait.Eventually(t, "the cluster answers", func() bool {
			err = tr.Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"order.placed"}})
			return !errors.Is(err, transport.ErrUnavailable)
		})
		if err == nil || !strings.Contains(err.Error(), "counts each replica") {
			t.Errorf("Declare returned %v", err)
		}
		if _, err := natsClient(t, nodes.url()).Stream(t.Context(), "gocap"); !errors.Is(err, jetstream.ErrStreamNotFound) {
			t.Errorf("the lookup of the stream returned %v", err)
		}
	})
}
