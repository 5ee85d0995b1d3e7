package redis_test

import (
	"log"

	"github.com/capbus/gocap/transport/redis"
)

// Give the transport to a bus as Options.Transport.
func ExampleNew() {
	tr := redis.New(redis.Config{URL: "redis://:secret@redis.example:6379/0", Stream: "shop"})
	defer func() { _ = tr.Close() }() // after the bus has stopped
	log.Print(tr.Traits().Destination)
}
