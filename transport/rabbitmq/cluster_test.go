package rabbitmq_test

import (
	"context"
	"fmt"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// TestCluster: a node of three dies, and all goes on with the others. Another one dies,
// and messages wait until there is a majority again, without being charged for it.
func TestCluster(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	nodes := newCluster(t)
	f := newTraffic(t, onNode(t, nodes[0], rabbitmq.Config{Hosts: []string{nodes[1].host(), nodes[2].host()}}))
	f.send(1000, 100)
	f.untilGot(100)

	// The transport is connected with it. A channel that is opened before the queue has
	// another leader nacks all that it is given, forever (RabbitMQ 3.10).
	nodes[0].signal(syscall.SIGKILL)
	f.send(1000, 100)
	f.complete()

	nodes[1].signal(syscall.SIGKILL)
	f.send(1000, 100)
	f.refused(3 * time.Second)
	nodes[0].boot()
	f.complete()
}

// refused checks for a while that nothing is stored. A node without a majority nacks, or
// does not answer if it has led the queue.
func (f *traffic) refused(long time.Duration) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), long)
	defer cancel()
	for ctx.Err() == nil {
		if err := f.tr.Send(ctx, []*transport.Message{message(f.topic, "")})[0]; err == nil {
			f.t.Error("stored without a majority")
		}
		pause()
	}
}

// newCluster starts three nodes that belong together.
func newCluster(t *testing.T) []*node {
	t.Helper()
	epmd := testenv.StartEPMD(t)
	nodes := []*node{newNodeWith(t, epmd), newNodeWith(t, epmd), newNodeWith(t, epmd)}
	conf := []string{"cluster_formation.peer_discovery_backend = classic_config"}
	for i, n := range nodes {
		conf = append(conf, fmt.Sprintf("cluster_formation.classic_config.nodes.%d = %s", i+1, n.name))
	}
	home := t.TempDir()
	write(t, filepath.Join(home, ".erlang.cookie"), newID())
	for _, n := range nodes {
		n.configure(conf...)
		n.env = append(n.env, "HOME="+home)
		n.boot()
	}
	for _, n := range nodes {
		n.up()
	}
	nodes[0].ctl("await_online_nodes", fmt.Sprint(len(nodes)))
	return nodes
}
