package cap

import (
	"context"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/engine/localqueue"
	"github.com/capbus/gocap/transport"
)

// absentGroups stores messages for the defined groups and topics that an in-process queue lacks, as a broker's
// queues would keep them. A nil one stores nothing.
type absentGroups struct {
	consumer *consumer.Consumer
	queue    *localqueue.Queue
}

// newAbsentGroups returns nil for a broker, and for the buses of package capshard, where only the home bus
// knows in which inbox a message belongs.
func newAbsentGroups(e *engines, t transport.Transport) *absentGroups {
	if _, sharded := t.(sourceSharer); sharded || e.local == nil {
		return nil
	}
	return &absentGroups{consumer: e.consumer, queue: e.local}
}

// storeBesideQueue is called before a send of one topic. It leaves alone what the queue will refuse as unroutable,
// because that goes to a running worker if there is one.
func (a *absentGroups) storeBesideQueue(ctx context.Context, msgs []*transport.Message) error {
	if a == nil || len(msgs) == 0 {
		return nil
	}
	delivered := a.queue.GroupsOf(msgs[0].Topic)
	if len(delivered) == 0 {
		return nil
	}
	_, err := a.consumer.StoreForAbsent(ctx, msgs, delivered)
	return err
}

// storeUnroutable implements processor.DispatcherConfig.StoreUnroutable. A process without subscriptions leaves
// its messages in the outbox for the workers.
func (a *absentGroups) storeUnroutable(ctx context.Context, msgs []*transport.Message) (stored bool, _ error) {
	if a == nil || a.queue.Vacant() {
		return false, nil
	}
	return a.consumer.StoreForAbsent(ctx, msgs, nil)
}
