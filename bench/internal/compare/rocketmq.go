package compare

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	rocketmqgo "github.com/apache/rocketmq-client-go/v2"
	rocketconsumer "github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	rocketproducer "github.com/apache/rocketmq-client-go/v2/producer"
	"github.com/apache/rocketmq-client-go/v2/rlog"

	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/transport/rocketmq"
)

// RunRocketMQ measures the RocketMQ transport. It takes the flags of Run.
func RunRocketMQ(ctx context.Context, args []string) error {
	return Run(ctx, append([]string{"-stages=rocketmq", "-budget=6m"}, args...))
}

// rocketMQNode is started by the first variant that needs it, and serves all.
type rocketMQNode struct {
	cluster *testenv.RocketMQ
	dir     string
}

func (n *rocketMQNode) start(ctx context.Context) (err error) {
	if n.cluster != nil {
		return nil
	}
	rlog.SetLogLevel("fatal")
	if n.dir, err = os.MkdirTemp("", "compare"); err == nil {
		n.cluster, err = testenv.RunRocketMQ(ctx, n.dir, testenv.RocketMQOptions{Production: true})
	}
	return err
}

func (n *rocketMQNode) remove() (err error) {
	if n.cluster != nil {
		err = n.cluster.Remove()
	}
	return errors.Join(err, os.RemoveAll(n.dir))
}

// resolver must be given to every client, because the default one asks a host on the internet.
func (n *rocketMQNode) resolver() primitive.NsResolver {
	return primitive.NewPassthroughResolver([]string{n.cluster.NameServer.Addr})
}

func rocketMQRows(o options) []scenario { return brokerRows("rocketmq", o.rocketMQ.open, false) }

// open gives the baseline one request for each batch, and a consumer that prefetches from all queues.
func (n *rocketMQNode) open(ctx context.Context, s *site) (b logBroker, _ error) {
	if err := n.start(ctx); err != nil {
		return b, err
	}
	producer, err := rocketmqgo.NewProducer(
		rocketproducer.WithNsResolver(n.resolver()), rocketproducer.WithInstanceName(s.name+"-producer"), rocketproducer.WithSendMsgTimeout(time.Minute))
	if err != nil {
		return b, err
	}
	s.later(func(context.Context) error { return producer.Shutdown() })
	b.gocap = rocketmq.New(rocketmq.Config{URL: n.cluster.NameServer.DSN, Topic: s.name})
	b.send = func(ctx context.Context, lines []line) func() error {
		msgs := make([]*primitive.Message, len(lines))
		for i, l := range lines {
			msgs[i] = primitive.NewMessage(s.name, l.body)
			msgs[i].WithProperties(l.headers)
			msgs[i].WithTag(topic)
		}
		confirmed := make(chan error, 1)
		go func() {
			result, err := producer.SendSync(ctx, msgs...)
			if err == nil && result.Status != primitive.SendOK {
				err = fmt.Errorf("the broker answered %s", result)
			}
			confirmed <- err
		}()
		return func() error { return <-confirmed }
	}
	join := sync.OnceValues(func() (rocketmqgo.PullConsumer, error) { return n.join(s) })
	b.receive = func(ctx context.Context, limit int) ([]line, func() error, error) {
		consumer, err := join()
		if err != nil {
			return nil, nil, err
		}
		return pollRocketMQ(ctx, consumer, limit)
	}
	return b, producer.Start()
}

func (n *rocketMQNode) join(s *site) (rocketmqgo.PullConsumer, error) {
	consumer, err := rocketmqgo.NewPullConsumer(
		rocketconsumer.WithNsResolver(n.resolver()), rocketconsumer.WithInstance(s.name+"-consumer"), rocketconsumer.WithGroupName(s.name),
		rocketconsumer.WithConsumeFromWhere(rocketconsumer.ConsumeFromFirstOffset), rocketconsumer.WithPullBatchSize(batch))
	if err != nil {
		return nil, err
	}
	s.later(func(context.Context) error { return consumer.Shutdown() })
	return consumer, errors.Join(consumer.Subscribe(s.name, rocketconsumer.MessageSelector{}), consumer.Start())
}

func pollRocketMQ(ctx context.Context, consumer rocketmqgo.PullConsumer, limit int) (lines []line, ack func() error, _ error) {
	var polls []*rocketconsumer.ConsumeRequest
	for len(lines) < limit {
		polled, err := consumer.Poll(ctx, time.Minute)
		if err != nil {
			return nil, nil, err
		}
		polls = append(polls, polled)
		for _, m := range polled.GetMsgList() {
			headers := m.GetProperties()
			for _, name := range []string{primitive.PropertyTags, primitive.PropertyMinOffset, primitive.PropertyMaxOffset} {
				delete(headers, name) // gocap does not store them either
			}
			lines = append(lines, line{headers: headers, body: m.Body})
		}
	}
	return lines, func() error {
		for _, polled := range polls {
			consumer.ACK(ctx, polled, rocketconsumer.ConsumeSuccess)
		}
		return nil
	}, nil
}
