package cutover_test

import (
	"context"
	"fmt"
	"sync"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/cutover"
	"github.com/capbus/gocap/transport/memqueue"
)

// This service already sends to the new broker, and still receives what others send to the old one.
// A program sets Options.Transport to tr, and the bus makes the other calls.
func Example() {
	oldBroker, newBroker := memqueue.New(memqueue.Config{}), memqueue.New(memqueue.Config{})
	tr := cutover.New(cutover.Config{SendTo: newBroker, AlsoReceive: oldBroker})

	var receiver sync.WaitGroup
	defer receiver.Wait()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	src := transport.Source{Group: "billing", Topics: []string{"order.placed"}, Window: 10}
	if err := tr.Declare(ctx, src); err != nil {
		panic(err)
	}
	receiver.Go(func() {
		_ = tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
			for _, d := range batch {
				fmt.Println("received", d.Message().ID)
				_ = d.Ack()
			}
		})
	})

	fmt.Println(tr.Send(ctx, []*transport.Message{{ID: "new-1", Topic: "order.placed"}})[0])
	fmt.Println(oldBroker.Send(ctx, []*transport.Message{{ID: "old-1", Topic: "order.placed"}})[0])
	// Output:
	// received new-1
	// <nil>
	// received old-1
	// <nil>
}
