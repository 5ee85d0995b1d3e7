package capshard_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// slowReceivers connect after the senders do.
type slowReceivers struct{ *memqueue.Queue }

func (q slowReceivers) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	time.Sleep(4 * time.Second)
	return q.Queue.Receive(ctx, src, deliver)
}

func TestShardSendsOnlyAfterTheHomeQueuesExist(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		queue := memqueue.New(memqueue.Config{})
		s.cfg.Options.Transport = slowReceivers{queue}
		queue.Disconnect()
		s.start(subscribe.To("order", func(context.Context, string) error { return nil }),
			subscribe.To("order", s.handle, subscribe.Broadcast(func(context.Context) {})))
		bus, err := s.Bus("a")
		must(t, err)
		queue.Reconnect()
		must(t, bus.Publish(cap.ContextWithTenant(t.Context(), "a"), cap.NoTx, "order", "1"))
		s.want(time.Minute, ":1")
	})
}

// failedAck delivers one message, which cannot be acknowledged. After a reconnection, another instance gets it.
type failedAck struct {
	lastDelivery

	lost      chan struct{}
	delivered atomic.Bool
}

func (*failedAck) Ack() error { return errors.New("channel closed") }

func (d *failedAck) Receive(ctx context.Context, _ transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if !d.delivered.Swap(true) {
		deliver(ctx, []transport.Delivery{d})
	}
	select {
	case <-d.lost:
		return transport.ErrUnavailable
	case <-ctx.Done():
		return nil
	}
}

func TestFailedAcknowledgementIsAStallUntilTheReceiverReconnects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		broker := &failedAck{lost: make(chan struct{})}
		broker.Transport, s.cfg.Options.Transport = s.cfg.Options.Transport, broker
		broker.message = &cap.Message{ID: "1", Topic: "order", Headers: map[string]string{"tenant": "b"}, Body: []byte(`"1"`)}
		s.start(subscribe.To("order", s.handle))
		s.want(time.Minute, "b:1")
		wantText(t, s.Health(t.Context()).Reasons, "acknowledging")
		broker.lost <- struct{}{}
		s.want(time.Minute)
		if h := s.Health(t.Context()); !h.OK {
			t.Fatal(h.Reasons)
		}
	})
}
