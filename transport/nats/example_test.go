package nats_test

import (
	"log"

	"github.com/capbus/gocap/transport/nats"
)

// Give the transport to a bus as Options.Transport.
func ExampleNew() {
	tr := nats.New(nats.Config{URL: "nats://nats.example:4222", MaxBytes: 10 << 30})
	defer func() { _ = tr.Close() }() // after the bus has stopped
	log.Print(tr.Traits().Destination)
}
