package pulsar

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"
)

// slowConsumer finishes an acknowledgement when answer is closed.
type slowConsumer struct {
	pulsargo.Consumer

	answer chan struct{}
	closed atomic.Bool
}

func (c *slowConsumer) AckIDList([]pulsargo.MessageID) error {
	<-c.answer
	return nil
}

func (c *slowConsumer) Close() { c.closed.Store(true) }

// owningClient closes its consumer, as the real client does.
type owningClient struct {
	pulsargo.Client

	consumer pulsargo.Consumer
}

func (c owningClient) Close() { c.consumer.Close() }

type firstMessage struct{ pulsargo.Message }

func (firstMessage) ID() pulsargo.MessageID { return pulsargo.EarliestMessageID() }

// The client's AckIDList never returns if Close overtakes it.
func TestConsumerIsClosedAfterItsAcknowledgements(t *testing.T) {
	t.Parallel()
	for name, recorded := range map[string]bool{"by the receiver": true, "by the client": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				busy, idle := &slowConsumer{answer: make(chan struct{})}, new(slowConsumer)
				r := &receiver{
					conn:      &connection{created: owningClient{consumer: busy}},
					consumers: map[string]pulsargo.Consumer{"idle": idle},
					acks:      map[pulsargo.Consumer]*sync.WaitGroup{},
				}
				if recorded {
					r.consumers["busy"] = busy
				}
				ended, cancel := context.WithCancel(t.Context())
				cancel()
				if err := r.ack(ended, []pulsargo.ConsumerMessage{{Consumer: busy, Message: firstMessage{}}}); err == nil {
					t.Error("a canceled acknowledgement has succeeded")
				}
				r.release(ended, nil)
				synctest.Wait()
				if busy.closed.Load() {
					t.Error("a consumer was closed during its acknowledgement")
				}
				if !idle.closed.Load() {
					t.Error("a consumer waits for the acknowledgement of another partition")
				}
				close(busy.answer)
				synctest.Wait()
				if !busy.closed.Load() {
					t.Error("the consumer is still open after its acknowledgement")
				}
			})
		})
	}
}
