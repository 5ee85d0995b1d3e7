package compare

import (
	"context"
	"errors"
	"net/http"
	"os"
	"sync"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"
	pulsarlog "github.com/apache/pulsar-client-go/pulsar/log"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport/pulsar"
)

// RunPulsar measures the Pulsar transport. It takes the flags of Run.
func RunPulsar(ctx context.Context, args []string) error {
	return Run(ctx, append([]string{"-stages=pulsar", "-budget=6m"}, args...))
}

// pulsarNode is started by the first variant that needs it, and serves all.
type pulsarNode struct {
	testenv.Pulsar

	dir string
}

func (n *pulsarNode) start(ctx context.Context) (err error) {
	if n.Server != nil {
		return nil
	}
	if n.dir, err = os.MkdirTemp("", "compare"); err == nil {
		n.Pulsar, err = testenv.RunPulsar(ctx, n.dir, true)
	}
	return err
}

func (n *pulsarNode) remove() (err error) {
	if n.Server != nil {
		err = errors.Join(n.Kill(), n.Remove())
	}
	return errors.Join(err, os.RemoveAll(n.dir))
}

func pulsarRows(o options) []scenario { return brokerRows("pulsar", o.pulsar.open, false) }

// open gives the baseline the client's defaults: batches of up to 1,000 messages, and
// acknowledgements that are collected for 100 ms and not confirmed.
func (n *pulsarNode) open(ctx context.Context, s *site) (b logBroker, _ error) {
	if err := n.start(ctx); err != nil {
		return b, err
	}
	namespace, err := n.CreateNamespace(ctx, s.name)
	if err != nil {
		return b, err
	}
	name := namespace + "/" + topic
	s.later(func(ctx context.Context) error {
		_, err := n.Admin(ctx, http.MethodDelete, "persistent/"+name+"?force=true", "")
		return err
	})
	client, err := pulsargo.NewClient(pulsargo.ClientOptions{URL: n.DSN, Logger: pulsarlog.DefaultNopLogger()})
	if err != nil {
		return b, err
	}
	s.later(func(context.Context) error { client.Close(); return nil })
	producer, err := client.CreateProducer(pulsargo.ProducerOptions{Topic: name})
	b.gocap = pulsar.New(pulsar.Config{URL: n.DSN, AdminURL: "http://" + n.AdminAddr, Namespace: namespace})
	b.send = func(ctx context.Context, lines []line) func() error {
		results := make(chan error, len(lines)+1)
		for _, l := range lines {
			producer.SendAsync(ctx, &pulsargo.ProducerMessage{Properties: l.headers, Payload: l.body},
				func(_ pulsargo.MessageID, _ *pulsargo.ProducerMessage, err error) { results <- err })
		}
		go func() { results <- producer.FlushWithCtx(ctx) }()
		return func() (err error) {
			for range cap(results) {
				err = errors.Join(err, <-results)
			}
			return err
		}
	}
	join := sync.OnceValues(func() (pulsargo.Consumer, error) {
		return client.Subscribe(pulsargo.ConsumerOptions{Topic: name, SubscriptionName: s.groupQueue(), Type: pulsargo.Shared})
	})
	b.receive = func(ctx context.Context, limit int) ([]line, func() error, error) {
		consumer, err := join()
		if err != nil {
			return nil, nil, err
		}
		lines, ids := make([]line, limit), make([]pulsargo.MessageID, limit)
		for i := range lines {
			m, err := consumer.Receive(ctx)
			if err != nil {
				return nil, nil, err
			}
			lines[i] = line{headers: m.Properties(), body: m.Payload()}
			ids[i] = m.ID()
		}
		return lines, func() error { return consumer.AckIDList(ids) }, nil
	}
	return b, err
}
