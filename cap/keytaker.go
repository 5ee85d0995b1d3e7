package cap

import (
	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/processor"
)

// keyTaker is a Consumer as processor.Order sees it: the engines do not know
// each other.
type keyTaker struct {
	*consumer.Consumer

	capacity func() []consumer.KeyRoom
}

// KeyRoom implements processor.KeyTaker.
func (k keyTaker) KeyRoom() []processor.KeyLane {
	capacity := k.capacity()
	lanes := make([]processor.KeyLane, len(capacity))
	for i, l := range capacity {
		lanes[i] = processor.KeyLane{Group: l.Group, Subscriber: l.Subscriber, Limit: l.Limit, Rare: !l.Ordered}
	}
	return lanes
}
