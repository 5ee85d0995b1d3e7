package nats_test

import (
	"fmt"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

func ExamplePositionOf() {
	// A handler gets such a message as its *cap.Message, or from cap.InfoFromContext.
	received := &transport.Message{Headers: map[string]string{transport.HeaderID: "17", "cap-nats-position": "17 ORDERS 41 0"}}

	if position, ok := nats.PositionOf(received); ok {
		fmt.Println(position.Stream, position.Sequence)
	}
	// Output: ORDERS 41
}
