package rabbitmq_test

import (
	"sync/atomic"
	"testing"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// Each queue chooses its own active consumer, so only a group with one queue has a single receiver.
func TestOnlyAGroupWithOneQueuePromisesTheOrderOfKeys(t *testing.T) {
	t.Parallel()
	for _, topics := range [][]string{{newName()}, {newName(), newName()}} {
		raw := client(t)
		for _, queue := range topics {
			t.Cleanup(func() { raw.deleteQueue(queue) })
		}
		singleActive := wmamqp.QueueConfig{Durable: true, Arguments: amqp091.Table{"x-single-active-consumer": true}}
		tr := open(t, rabbitmq.Config{WatermillQueues: true, AMQP: wmamqp.Config{Queue: singleActive}})
		var promised atomic.Bool
		c := receive(t, tr, transport.Source{Group: newName(), Topics: topics, MayOrder: true, KeepsKeys: func() { promised.Store(true) }})
		for _, topic := range topics {
			c.nothing(tr, topic)
		}
		if want := len(topics) == 1; promised.Load() != want {
			t.Errorf("with %d queues, the promise is %v", len(topics), promised.Load())
		}
	}
}
