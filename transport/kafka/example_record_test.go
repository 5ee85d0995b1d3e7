package kafka_test

import (
	"fmt"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

func ExampleRecordOf() {
	// A handler gets such a message as its *cap.Message, or from cap.InfoFromContext.
	received := &transport.Message{Headers: map[string]string{transport.HeaderID: "17", "cap-kafka-position": "17 orders 2 41 0"}}

	if record, ok := kafka.RecordOf(received); ok {
		fmt.Println(record.Topic, record.Partition, record.Offset)
	}
	// Output: orders 2 41
}
