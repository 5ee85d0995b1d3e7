package rabbitmq_test

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// keyRun returns messages of topic "a" and one key, whose bodies are consecutive numbers.
func keyRun(first, length int) []*transport.Message {
	msgs := make([]*transport.Message, length)
	for i := range msgs {
		msgs[i] = message("a", strconv.Itoa(first+i))
		msgs[i].Headers[transport.HeaderKey] = "k"
	}
	return msgs
}

func countStored(errs []error) int {
	return len(slices.DeleteFunc(slices.Clone(errs), func(err error) bool { return err != nil }))
}

// wantKeyRun checks that a queue has the numbers below length, in order except for repeats.
func wantKeyRun(t *testing.T, tr transport.Transport, r *raw, queue string, length int) {
	t.Helper()
	stored(t, tr.Send(t.Context(), []*transport.Message{message("a", "last")}))
	next := 0
	r.on(func(ch *amqp091.Channel) error {
		deliveries, err := ch.Consume(queue, "", true, false, false, false, nil)
		if err != nil {
			return err
		}
		for d := range deliveries {
			if n, err := strconv.Atoi(string(d.Body)); err != nil {
				break
			} else if n > next {
				t.Fatalf("message %d is stored before %d", n, next)
			} else if n == next {
				next++
			}
		}
		return nil
	})
	if next != length {
		t.Errorf("%d messages are stored, want %d", next, length)
	}
}

func TestKeyRunStopsAtTheRejectedMessage(t *testing.T) {
	t.Parallel()
	const rejected = 10
	// The broker closes the channel for the name of another user.
	marshaler := wmamqp.DefaultMarshaler{PostprocessPublishing: func(p amqp091.Publishing) amqp091.Publishing {
		if string(p.Body) == strconv.Itoa(rejected) {
			p.UserId = "another"
		}
		return p
	}}
	tr, group := open(t, rabbitmq.Config{UnlimitedQuorumQueues: true, AMQP: wmamqp.Config{Marshaler: marshaler}}), newName()
	wantError(t, tr.Send(t.Context(), keyRun(0, 20))[0], transport.ErrUnroutable)
	must(t, tr.Declare(t.Context(), transport.Source{Group: group, Topics: []string{"a"}}))
	errs := tr.Send(t.Context(), keyRun(0, 20))
	stored(t, errs[:rejected])
	wantError(t, errs[rejected], transport.ErrRejected, "closed the channel")
	wantError(t, errs[rejected+1], transport.ErrBusy)
	wantKeyRun(t, tr, client(t), group, rejected)
}

func TestKeyRunIntoLimitedQueueIsReported(t *testing.T) {
	t.Parallel()
	limited := rabbitmq.Config{Exchange: newName(), Queue: rabbitmq.Classic, AMQP: wmamqp.Config{Queue: wmamqp.QueueConfig{
		Arguments: amqp091.Table{"x-max-length-bytes": int64(100), "x-overflow": "reject-publish"},
	}}}
	subscriber, group := open(t, limited), newName()
	must(t, subscriber.Declare(t.Context(), transport.Source{Group: group, Topics: []string{"a"}}))
	if limited.UnlimitedQuorumQueues = true; subscriber.Traits().PipelinesKeys {
		t.Error("key runs are sent at once by default")
	}
	wantSetupError(t, rabbitmq.New(limited).Validate(), "UnlimitedQuorumQueues")

	tr, msgs := open(t, rabbitmq.Config{Exchange: limited.Exchange, UnlimitedQuorumQueues: true}), keyRun(0, 10)
	msgs[5].Body = make([]byte, 200)
	for range 2 { // the second time, each message is confirmed before the next
		client(t).on(func(ch *amqp091.Channel) error { _, err := ch.QueuePurge(group, false); return err })
		if errs := tr.Send(t.Context(), msgs); countStored(errs) != 5 || !errors.Is(errs[5], transport.ErrBusy) {
			t.Errorf("Send returned %v", errs)
		}
	}
	wantKeyRun(t, tr, client(t), group, 5)
	if risks := tr.Audit(t.Context()).Risks; len(risks) != 1 || !strings.Contains(risks[0], "UnlimitedQuorumQueues") {
		t.Errorf("Audit reported %q", risks)
	}
}

// routeAllBut declares a headers exchange with a queue that takes all the messages but one.
func routeAllBut(r *raw, msgs []*transport.Message, returned int) (exchange, queue string) {
	exchange, queue = newName(), newName()
	r.on(func(ch *amqp091.Channel) error {
		_, err := ch.QueueDeclare(queue, true, false, false, false, amqp091.Table{"x-queue-type": "quorum"})
		return errors.Join(err, ch.ExchangeDeclare(exchange, "headers", true, false, false, false, nil),
			ch.QueueBind(queue, "", exchange, false, amqp091.Table{"routed": "true"}))
	})
	for i, m := range msgs {
		m.Headers["routed"] = strconv.FormatBool(i != returned)
	}
	return exchange, queue
}

func TestKeyRunForwardedToHeadersExchangeIsReported(t *testing.T) {
	t.Parallel()
	r, front, msgs := client(t), newName(), keyRun(0, 10)
	exchange, _ := routeAllBut(r, msgs, 5)
	r.on(func(ch *amqp091.Channel) error {
		return errors.Join(ch.ExchangeDeclare(front, "fanout", true, false, false, false, nil), ch.ExchangeBind(exchange, "", front, false, nil))
	})
	tr := open(t, rabbitmq.Config{UnlimitedQuorumQueues: true, Routes: map[string]rabbitmq.Route{"a": {Exchange: front, ExchangeType: "fanout"}}})
	wantError(t, tr.Send(t.Context(), msgs)[5], transport.ErrUnroutable)
	if risks := tr.Audit(t.Context()).Risks; len(risks) != 1 || !strings.Contains(risks[0], "UnlimitedQuorumQueues") {
		t.Errorf("Audit reported %q", risks)
	}
}

func TestKeyRunStopsAtTheMessageThatAHeadersExchangeReturns(t *testing.T) {
	t.Parallel()
	const returned = 5
	for name, config := range map[string]func(exchange string) rabbitmq.Config{
		"route": func(exchange string) rabbitmq.Config {
			return rabbitmq.Config{Routes: map[string]rabbitmq.Route{"a": {Exchange: exchange}}}
		},
		"own exchange": func(exchange string) rabbitmq.Config {
			return rabbitmq.Config{Exchange: exchange, ExchangeAsIs: true, AMQP: wmamqp.Config{Exchange: wmamqp.ExchangeConfig{Type: "headers"}}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, msgs := client(t), keyRun(0, 10)
			exchange, queue := routeAllBut(r, msgs, returned)
			cfg := config(exchange)
			cfg.UnlimitedQuorumQueues = true
			tr := open(t, cfg)
			wantError(t, tr.Send(t.Context(), msgs)[returned], transport.ErrUnroutable)
			r.on(func(ch *amqp091.Channel) error { return ch.QueueBind(queue, "", exchange, false, nil) })
			wantKeyRun(t, tr, r, queue, returned)
		})
	}
}

// The publisher is connected to another node than the leader, so its channel outlives that.
func TestKeyRunKeepsItsOrderThroughLeaderChange(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	nodes, group := newCluster(t), newName()
	cfg := rabbitmq.Config{Exchange: newName(), UnlimitedQuorumQueues: true}
	must(t, onNode(t, nodes[0], cfg).Declare(t.Context(), transport.Source{Group: group, Topics: []string{"a"}}))
	tr, ended := onNode(t, nodes[1], cfg), make(chan struct{})
	var sent atomic.Int64
	var stop atomic.Bool
	go func() {
		defer close(ended)
		for complete := false; t.Context().Err() == nil && (!complete || !stop.Load()); {
			n := countStored(tr.Send(t.Context(), keyRun(int(sent.Load()), 200)))
			sent.Add(int64(n))
			complete = n == 200
		}
	}()
	awaitProgress := func() {
		before := sent.Load()
		testwait.Eventually(t, "key runs are confirmed", func() bool { return sent.Load() > before+400 })
	}
	awaitProgress()
	nodes[0].signal(syscall.SIGKILL)
	awaitProgress()
	stop.Store(true)
	<-ended
	r := rawDial(t, nodes[1].url())
	defer r.close()
	wantKeyRun(t, tr, r, group, int(sent.Load()))
	if risks := tr.Audit(t.Context()).Risks; len(risks) > 0 {
		t.Errorf("Audit reported %q", risks)
	}
}
