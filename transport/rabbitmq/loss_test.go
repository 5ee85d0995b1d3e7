package rabbitmq_test

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// wantLostQueues checks that Audit reports exactly these queues, which are given in sorted order.
func wantLostQueues(t *testing.T, tr transport.Auditor, queues ...string) {
	t.Helper()
	losses := tr.Audit(t.Context()).Losses
	names := func(loss, queue string) bool { return strings.HasPrefix(loss, "queue "+queue+" disappeared") }
	if !slices.EqualFunc(losses, queues, names) {
		t.Errorf("Audit reports %q, want the loss of the queues %q", losses, queues)
	}
}

func classicWith(queue wmamqp.QueueConfig) rabbitmq.Config {
	queue.GenerateName = wmamqp.GenerateQueueNameTopicName
	return rabbitmq.Config{Queue: rabbitmq.Classic, AMQP: wmamqp.Config{Queue: queue}}
}

func TestOnlyALastingQueueIsLost(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cfg   rabbitmq.Config
		retry *transport.BrokerRetry
		lost  bool
	}{
		"quorum":       {lost: true},
		"classic":      {cfg: rabbitmq.Config{Queue: rabbitmq.Classic}, lost: true},
		".NET CAP":     {cfg: rabbitmq.Config{Queue: rabbitmq.DotNetCAP}, lost: true},
		"broker retry": {retry: &transport.BrokerRetry{}, lost: true},
		"auto-delete":  {cfg: classicWith(wmamqp.QueueConfig{Durable: true, AutoDelete: true})},
		"expiring":     {cfg: classicWith(wmamqp.QueueConfig{Durable: true, Arguments: amqp091.Table{"x-expires": 3_600_000}})},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tr := open(t, c.cfg)
			src := transport.Source{Group: newName(), Topics: []string{"a"}, Retry: c.retry}
			must(t, tr.Declare(t.Context(), src))
			must(t, tr.Declare(t.Context(), src))
			wantLostQueues(t, tr)

			client(t).deleteQueue(src.Group)
			must(t, tr.Declare(t.Context(), src))
			if c.lost {
				wantLostQueues(t, tr, src.Group)
			} else {
				wantLostQueues(t, tr)
			}
		})
	}
}

func TestLossNamesOneOfSeveralQueues(t *testing.T) {
	t.Parallel()
	cfg := classicWith(wmamqp.QueueConfig{Durable: true})
	cfg.WatermillQueues = true
	tr := open(t, cfg)
	other := client(t)
	src := transport.Source{Group: newName(), Topics: []string{newName(), newName()}}
	for _, queue := range src.Topics {
		defer other.deleteQueue(queue)
	}
	must(t, tr.Declare(t.Context(), src))
	other.deleteQueue(src.Topics[1])
	must(t, tr.Declare(t.Context(), src))
	wantLostQueues(t, tr, src.Topics[1])
}

// The receiver is not told of the deletion, so its periodic refresh creates the queue again. The queue is deleted
// between two refreshes, because AMQP does not tell a declaration that has created a queue from one that has found it.
func TestRefreshReportsALostQueue(t *testing.T) {
	t.Parallel()
	const bindOK = 50<<16 | 21 // the last reply of a refresh
	var holdRefresh atomic.Bool
	held, deleted := make(chan struct{}), make(chan struct{})
	resume := sync.OnceFunc(func() { close(deleted) })
	defer resume()
	tr := open(t, rabbitmq.Config{RefreshInterval: 100 * time.Millisecond, AMQP: dropping(func(method uint32) bool {
		if method == bindOK && holdRefresh.Swap(false) {
			close(held)
			<-deleted
		}
		return method == basicCancel
	})})
	src := transport.Source{Group: newName(), Topics: []string{"a"}}
	c := receive(t, tr, src)
	stored(t, tr.Send(t.Context(), []*transport.Message{message("a", "")}))
	c.next() // a delivery in flight keeps the receiver running if a refresh fails
	other := client(t)
	holdRefresh.Store(true)
	testwait.Receive(t, "a refresh", held)
	other.deleteQueue(src.Group)
	resume()
	testwait.Eventually(t, "Audit reports a loss", func() bool { return len(tr.Audit(t.Context()).Losses) > 0 })
	wantLostQueues(t, tr, src.Group)
}

func TestQueueOnAStoppedNodeIsNotLost(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	nodes := newCluster(t)
	src := transport.Source{Group: "q", Topics: []string{"a"}}
	cfg := rabbitmq.Config{Queue: rabbitmq.Classic, DialTimeout: wait}
	must(t, onNode(t, nodes[0], cfg).Declare(t.Context(), src)) // the queue lives on this node
	tr := onNode(t, nodes[1], cfg)
	must(t, tr.Declare(t.Context(), src))

	nodes[0].signal(syscall.SIGKILL)
	// RabbitMQ 3.10 answers "not found", and 4.2 does not answer in time.
	testwait.Eventually(t, "the broker cannot reach the queue", func() bool {
		err := tr.Declare(t.Context(), src)
		if refusal, refused := errors.AsType[*amqp091.Error](err); refused {
			return refusal.Code == amqp091.NotFound
		}
		return err != nil && strings.Contains(err.Error(), "did not respond in time")
	})
	wantLostQueues(t, tr)

	nodes[0].start()
	testwait.Eventually(t, "the queue is back", func() bool { return tr.Declare(t.Context(), src) == nil })
	wantLostQueues(t, tr)
}

func TestQueueThatTheBrokerMayDeleteNeedsItsReceiver(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(*rabbitmq.Config)
		want   bool
	}{
		"the default": {func(*rabbitmq.Config) {}, false},
		"AsIs":        {func(c *rabbitmq.Config) { c.Queue = rabbitmq.AsIs }, true},
		"AutoDelete":  {func(c *rabbitmq.Config) { c.AMQP.Queue.AutoDelete = true }, true},
		"Exclusive":   {func(c *rabbitmq.Config) { c.AMQP.Queue.Exclusive = true }, true},
		"x-expires":   {func(c *rabbitmq.Config) { c.AMQP.Queue.Arguments = amqp091.Table{"x-expires": 60_000} }, true},
	} {
		cfg := rabbitmq.Config{AMQP: wmamqp.NewDurablePubSubConfig("amqp://127.0.0.1/shop", nil), Queue: rabbitmq.Classic}
		c.change(&cfg)
		if got := rabbitmq.New(cfg).Traits().NeedsReceiver; got != c.want {
			t.Errorf("%s: NeedsReceiver is %t", name, got)
		}
	}
}
