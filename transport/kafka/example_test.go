package kafka_test

import (
	"log"

	"github.com/capbus/gocap/transport/kafka"
)

// Give the transport to a bus as Options.Transport.
func ExampleNew() {
	tr := kafka.New(kafka.Config{Brokers: "kafka-1.example:9092,kafka-2.example:9092", Topic: "shop"})
	defer func() { _ = tr.Close() }() // after the bus has stopped
	log.Print(tr.Traits().Destination)
}
