package brokers

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// The queue still counts the competing consumer of the lost node, which nobody has elected.
//
//nolint:paralleltest // one cluster at a time
func TestRabbitFirstKeyWaitsForLostNode(t *testing.T) {
	testenv.Full(t)
	nodes := testenv.StartRabbitMQCluster(t)
	survivor := rabbitOpener(t, rabbitmq.Config{URL: nodes[1].DSN})
	declareGroups(t, survivor(nil), "g") // without a single active consumer
	var s sequence
	open := rabbitOpener(t, rabbitmq.Config{URL: nodes[0].DSN, Hosts: []string{nodes[1].Addr}})
	bus := startInstances(t, 1, newStore(), open, s.subscription())[0]
	publisher := harness.Start(t, newBus(t, survivor(nil)))
	s.seen.WaitFor(t, harness.PublishRange(t, publisher, "order.placed", 0, 1))

	harness.Must(t, nodes[0].Kill())
	s.publish(t, publisher, 1)
	wantNote(t, bus, "start the cluster's lost node again")
	harness.Must(t, nodes[0].Start(t.Context()))
	s.seen.WaitFor(t, []string{"key0 0"})
	wantHealthy(t, bus)
}
