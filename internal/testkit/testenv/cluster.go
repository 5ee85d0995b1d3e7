package testenv

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"testing"
)

// clusterSize is the smallest that survives the loss of a node.
const clusterSize = 3

// membership is a node's place in a cluster. It is zero for a single server.
type membership struct {
	peers    []int  // the port on which each node meets the others
	index    int    // of this node in peers
	registry int    // the port of a name server that the nodes share
	secret   string // with which they admit each other
}

// StartKafkaCluster runs three KRaft nodes, with the ids 1 to 3, for one test. Topics get three
// replicas, two of which must be in sync. settings, which may be nil, returns those of each node
// as for StartKafka.
func StartKafkaCluster(tb testing.TB, settings func(index int) []string) []*Server {
	tb.Helper()
	return startCluster(tb, kafka(), settings)
}

// StartRabbitMQCluster runs three RabbitMQ nodes for one test.
func StartRabbitMQCluster(tb testing.TB) []*Server {
	tb.Helper()
	return startCluster(tb, rabbitMQ(), nil)
}

// StartPostgresStandby runs a streaming replica of a server from StartPostgres.
func StartPostgresStandby(tb testing.TB, primary *Server) *Server {
	tb.Helper()
	needPrograms(tb, postgres())
	return startForTest(tb, postgres(), own{target: primary.DSN})
}

func startCluster(tb testing.TB, k Kind, settings func(index int) []string) []*Server {
	tb.Helper()
	needPrograms(tb, k)
	m := membership{registry: FreePort(tb), secret: rand.Text()}
	for range clusterSize {
		m.peers = append(m.peers, FreePort(tb))
	}
	nodes := make([]*Server, clusterSize)
	for i := range nodes {
		m.index = i
		o := own{membership: m}
		if settings != nil {
			o.settings = settings(i)
		}
		nodes[i] = newForTest(tb, k, o)
	}
	// An orderly stop would wait in vain for the nodes that have already gone.
	tb.Cleanup(func() {
		for _, n := range nodes {
			if err := n.Kill(); err != nil {
				tb.Error(err)
			}
		}
	})
	ctx, cancel := context.WithTimeout(tb.Context(), startTimeout)
	defer cancel()
	errs := make([]error, clusterSize)
	var starting sync.WaitGroup
	for i, n := range nodes { // a node answers only once it has a majority
		starting.Go(func() { errs[i] = n.Start(ctx) })
	}
	starting.Wait()
	if err := errors.Join(errs...); err != nil {
		tb.Fatal(err)
	}
	return nodes
}

// needPrograms skips a test whose servers cannot run in the containers of compose.yaml.
func needPrograms(tb testing.TB, k Kind) {
	tb.Helper()
	Slow(tb)
	if _, err := k.Binaries(); err != nil {
		Missing(tb, fmt.Sprintf("cannot start %s from its programs: install %s, or set %s", k.Name, k.installation(), k.BinFolder))
	}
}
