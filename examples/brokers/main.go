// Command brokers runs the same business code on the transport that a flag selects.
//
//	go run ./examples/brokers -transport redis -address redis://localhost:6379
//
// Start that server with redis-server --appendonly yes --appendfsync always. RocketMQ needs flushDiskType=SYNC_FLUSH.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/rabbitmq"
	"github.com/capbus/gocap/transport/redis"
	"github.com/capbus/gocap/transport/rocketmq"
	"github.com/capbus/gocap/transport/sqs"
)

func main() {
	name := flag.String("transport", "memory", "memory, kafka, nats, rabbitmq, redis, rocketmq or sqs")
	address := flag.String("address", "", "the broker's address (default: its usual port on localhost)")
	database := flag.String("db", "brokers.db", "the SQLite file")
	flag.Parse()
	if err := run(*name, *address, *database); err != nil {
		log.Fatal(err)
	}
}

// sharedTopic carries all topics on the brokers that would otherwise order each by itself.
const sharedTopic = "shop"

// newTransport is the only code that depends on the broker.
func newTransport(name, address string) (transport.Transport, error) {
	switch name {
	case "memory":
		return memqueue.New(memqueue.Config{}), nil
	case "kafka":
		return kafka.New(kafka.Config{Brokers: address, Topic: sharedTopic}), nil
	case "nats":
		// A single server needs AllowLoss. On a cluster, leave it out.
		return nats.New(nats.Config{URL: address, AllowLoss: true}), nil
	case "rabbitmq":
		return rabbitmq.New(rabbitmq.Config{URL: address}), nil
	case "redis":
		return redis.New(redis.Config{URL: address, Stream: sharedTopic}), nil
	case "rocketmq":
		return rocketmq.New(rocketmq.Config{URL: address}), nil
	case "sqs":
		// This is for the simulator moto. For AWS, use the SDK's config.LoadDefaultConfig.
		simulator := aws.Config{
			Region: "us-east-1", BaseEndpoint: new(cmp.Or(address, "http://127.0.0.1:5000")),
			Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
				return aws.Credentials{AccessKeyID: "test", SecretAccessKey: "test"}, nil
			}),
		}
		return sqs.New(sqs.Config{AWS: simulator, Account: "123456789012", Topic: sharedTopic}), nil
	}
	return nil, fmt.Errorf("unknown transport %q; use memory, kafka, nats, rabbitmq, redis, rocketmq or sqs", name)
}

type statusChange struct{ OrderID, Status string }

func run(name, address, database string) (err error) {
	ctx, finish := signal.NotifyContext(context.Background(), os.Interrupt)
	defer finish()
	tr, err := newTransport(name, address)
	if err != nil {
		return err
	}
	if closer, ok := tr.(io.Closer); ok {
		defer func() { err = errors.Join(err, closer.Close()) }()
	}
	store, err := sqlite.Open(database, sqlite.Config{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	orderID := cap.NewID()
	track := func(_ context.Context, change statusChange) error {
		fmt.Println("order", change.Status)
		if change == (statusChange{orderID, "shipped"}) {
			finish()
		}
		return nil
	}
	// The messages of an order have one key, so these handlers run in the order of publishing.
	cap.Subscribe("order.placed", track)
	cap.Subscribe("order.paid", track)
	cap.Subscribe("order.shipped", track)

	bus, err := cap.New(cap.Options{Storage: store, Transport: tr, DefaultGroupName: "tracking"})
	if err != nil {
		return err
	}
	if err := bus.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bus.Stop(context.WithoutCancel(ctx))) }()
	for _, status := range []string{"placed", "paid", "shipped"} {
		err := bus.JoinTx(ctx, func(ctx context.Context, tx cap.Tx) error {
			return bus.Publish(ctx, tx, "order."+status, statusChange{orderID, status}, cap.WithKey(orderID))
		})
		if err != nil {
			return err
		}
	}
	<-ctx.Done()
	return nil
}
