package upgrade

import (
	"fmt"
	"testing"

	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format7"
	"github.com/capbus/gocap/internal/remoting"
)

// useRocketMQ reports the queues of the keys, and the number of recorded patterns. An instance adds a record
// only if it cannot read those of its group.
func useRocketMQ(t *testing.T) (service.Broker, func() brokerState) {
	t.Helper()
	node, topic := rocketnode.Shared(t), rocketnode.Name()
	nameServer, conn := rocketnode.Connect(t, node.NameServer), rocketnode.Connect(t, node.Brokers[0])
	return service.Broker{Kind: "rocketmq", Address: node.URL(rocketnode.Admin), Prefix: topic}, func() (s brokerState) {
		keyQueues, err := nameServer.Value(t.Context(), "gocap", topic)
		must(t, err)
		records, err := conn.MaxOffset(t.Context(), remoting.Queue{Topic: topic + "-patterns", Broker: "broker-0"})
		must(t, err)
		s.names = []string{"the queues " + keyQueues, fmt.Sprint(records, " records of patterns")}
		for id := range format7.RocketMQQueues {
			queue := remoting.Queue{Topic: topic, Broker: "broker-0", ID: id}
			end, err := conn.MaxOffset(t.Context(), queue)
			must(t, err)
			for _, group := range []string{"plain_v1", "keyed_v1"} {
				committed, err := conn.Committed(t.Context(), queue, topic+"-"+group)
				must(t, err)
				s.unacknowledged += int(end - max(0, committed))
			}
		}
		return s
	}
}
