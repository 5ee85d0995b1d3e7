package rabbitmq_test

import (
	"context"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

type memoryNote struct{ value []byte }

func (n *memoryNote) Read(context.Context) ([]byte, error) { return n.value, nil }

func (n *memoryNote) Write(_ context.Context, value []byte) error {
	n.value = value
	return nil
}

func TestElectedReceiverOutlivesItsNode(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	nodes := newCluster(t)
	plain := rawDial(t, nodes[1].url())
	defer plain.close()
	plain.on(func(ch *amqp091.Channel) error {
		_, err := ch.QueueDeclare("q", true, false, false, false, amqp091.Table{"x-queue-type": "quorum"})
		return err
	})
	var notes sync.Map
	src := transport.Source{Group: "q", Window: 5, Ordered: true, Elect: func(ctx context.Context, _ string, receive func(context.Context) error) error {
		return receive(ctx)
	}}
	src.Handover = func(name string) transport.Note {
		note, _ := notes.LoadOrStore(name, new(memoryNote))
		return note.(transport.Note)
	}
	got := make(chan transport.Delivery, 100)
	start := func() (stop func()) {
		tr := onNode(t, nodes[0], rabbitmq.Config{Queue: rabbitmq.AsIs, Hosts: []string{nodes[2].host()}, DialTimeout: wait})
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() {
			for ; ctx.Err() == nil; pause() {
				t.Log(tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
					for _, d := range batch {
						got <- d
					}
				}))
			}
		})
		t.Cleanup(running.Wait)
		return func() { cancel(); running.Wait() }
	}
	put := func(from, to int) {
		for i := from; i < to; i++ {
			plain.put("", "q", amqp091.Publishing{Body: []byte(strconv.Itoa(i))})
		}
	}
	expect := func(from, to int, ack bool) {
		begun := time.Now()
		for i := from; i < to; i++ {
			select {
			case d := <-got:
				if body := string(d.Message().Body); body != strconv.Itoa(i) {
					t.Fatalf("got message %s, want %d", body, i)
				}
				if ack {
					must(t, d.Ack())
				}
			case <-time.After(2 * slowly):
				t.Fatalf("message %d was not delivered", i)
			}
		}
		t.Logf("messages %d to %d took %v", from, to, time.Since(begun))
	}

	put(0, 5)
	stop := start()
	expect(0, 5, false)
	put(5, 20)
	nodes[0].signal(syscall.SIGKILL)
	expect(0, 20, false)

	stop() // another instance takes over while the node is still away
	start()
	expect(0, 20, true)

	nodes[0].start()
	put(20, 30)
	expect(20, 30, true)
}
