package brokers

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

// wantPartitionStall keeps publishing to order.placed after breakPartition, until Health reports the keys that wait.
func wantPartitionStall(t *testing.T, tr transport.Transport, breakPartition func()) {
	t.Helper()
	const keys = 8
	var seen harness.Journal
	bus := harness.StartBus(t, newStore(), tr, harness.WithSubscriptions(harness.Subscribe("order.placed", seen.Handle)),
		func(o *cap.Options) { o.StallTimeout = 2 * time.Second })
	published := 0
	publish := func() {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", "parcel", cap.WithKey(fmt.Sprint("key", published%keys))))
		published++
	}
	for range keys {
		publish()
	}
	seen.Wait(t, keys)
	breakPartition()
	stalled := testwait.NewBudget(3 * testwait.Timeout).Poll(func() bool { // two sends must time out first
		publish()
		time.Sleep(100 * time.Millisecond)
		return mentions(bus.Health(t.Context()).Reasons, "sending the refused messages of topic order.placed")
	})
	if !stalled {
		t.Errorf("Health has the reasons %q", bus.Health(t.Context()).Reasons)
	}
	seen.Wait(t, keys+1) // the other partition works
}

func TestKafkaUnavailablePartitionIsAStall(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cluster := startKafka(t)
	tr := closing(t, kafka.New(kafka.Config{Brokers: cluster.ListenAddrs()[0], Partitions: 2, RefreshInterval: refresh}))
	var repair func()
	wantPartitionStall(t, tr, func() {
		repair = cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: "order.placed", Partitions: []int32{0}, Err: kerr.NotEnoughReplicas, Count: -1}).Remove
	})
	repair()
}
