package service

import (
	"io"
	"time"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/rabbitmq"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/mysqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

const (
	// Lease is how long a killed instance keeps its rows and deliveries.
	Lease = 3 * time.Second

	poll = 50 * time.Millisecond
)

// Broker selects the transport.
type Broker struct {
	Kind     string // postgres or mariadb for the SQL queue, rabbitmq, memqueue, or one of a later format
	Address  string
	AdminURL string // of Pulsar
	Version  string // Options.Version, to keep tests on one server apart
	Prefix   string // does the same for the names in SNS and SQS, and is Pulsar's namespace and RocketMQ's topic
	Shared   string // the one topic or stream that carries everything, if any
}

// Transport is a transport that the service closes.
type Transport interface {
	transport.Transport
	io.Closer
}

// inProcess is a memqueue, which has nothing to close.
type inProcess struct{ *memqueue.Queue }

func (inProcess) Close() error { return nil }

// OpenTransport implements Features.
func (Format1) OpenTransport(b Broker) Transport {
	queue := sqlqueue.Config{DSN: b.Address, MaxConns: 4, Lease: Lease, PollInterval: poll}
	switch b.Kind {
	case "postgres":
		queue.Driver = pgqueue.Driver()
	case "mariadb":
		queue.Driver = mysqlqueue.Driver()
	case "memqueue":
		return inProcess{memqueue.New(memqueue.Config{})}
	case "rabbitmq":
		return rabbitmq.New(rabbitmq.Config{URL: b.Address})
	default:
		return nil
	}
	return sqlqueue.New(queue)
}
