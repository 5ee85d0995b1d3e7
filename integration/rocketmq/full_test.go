package rocketmq

import (
	"slices"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// A test cannot fill the machine's disk. As a replica that may act as the master, the broker refuses
// messages with the same response, and still serves pulls.
func TestFullBrokerIsReportedAndStillRead(t *testing.T) {
	t.Parallel()
	node := rocketnode.Node{RocketMQ: testenv.StartRocketMQ(t, testenv.RocketMQOptions{Settings: []string{"slaveReadEnable=true"}})}
	cfg := newConfig(node)
	stopped, _ := harness.Listen(t, open(t, cfg), "order.placed", subscribe.Ordered())
	harness.Stop(t, stopped)
	var stored harness.Journal
	start(t, cfg, subscribe.To("order.placed", stored.Handle, subscribe.Group("running"), subscribe.Ordered()))
	oneAttempt := func(o *cap.Options) { o.FailedRetryCount = 1 }
	publisher := harness.StartBus(t, memstore.New(memstore.Config{}), open(t, cfg), oneAttempt)
	before := publishRounds(t, publisher, "order.placed", 0, 5)
	stored.WaitFor(t, before)

	node.Do(t, rocketnode.UpdateSettings, nil, "brokerRole=SLAVE\nenableSlaveActingMaster=true")
	waiting := publishRounds(t, publisher, "order.placed", 5, 10)
	harness.WantReason(t, publisher, "disk is full")
	restarted, seen := harness.Listen(t, open(t, cfg), "order.placed", subscribe.Ordered())
	wantRounds(t, seen, before)

	node.Do(t, rocketnode.UpdateSettings, nil, "brokerRole=ASYNC_MASTER\nenableSlaveActingMaster=false")
	all := slices.Concat(before, waiting)
	wantRounds(t, seen, all)
	wantRounds(t, &stored, all)
	wantNoAttention(t, publisher)
	wantNoAttention(t, restarted)
}
