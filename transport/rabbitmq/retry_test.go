package rabbitmq_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

var errHandler = errors.New("no such product")

// retrying starts a group without an inbox.
func retrying(t *testing.T, kind rabbitmq.QueueKind, exchange string, retry transport.BrokerRetry) (tr *tidy, c *consumer, group string) {
	t.Helper()
	tr, group = open(t, rabbitmq.Config{Queue: kind, Exchange: exchange}), newName()
	return tr, receive(t, tr, transport.Source{Group: group, Topics: []string{"retry.*", "last"}, Retry: &retry}), group
}

// nextTry returns a delivery of the attempt that is due.
func (c *consumer) nextTry(attempt int) transport.Retrier {
	c.t.Helper()
	d, ok := c.next().(transport.Retrier)
	if !ok {
		c.t.Fatal("a delivery of a source with Retry is no Retrier")
	}
	if d.Attempt() != attempt {
		c.t.Errorf("attempt %d, want %d", d.Attempt(), attempt)
	}
	return d
}

// fail ends an attempt twice: the second answer counts for nothing.
func fail(t *testing.T, d transport.Retrier, wantParked bool) {
	t.Helper()
	if parked, err := d.Fail(t.Context(), errHandler); err != nil || parked != wantParked {
		t.Errorf("fail: parked %t, %v; want %t", parked, err, wantParked)
	}
	if parked, err := d.Fail(t.Context(), errHandler); err != nil || parked {
		t.Errorf("fail again: parked %t, %v", parked, err)
	}
}

// The conformance suite covers the attempts before the message is parked.
func TestUnpark(t *testing.T) {
	t.Parallel()
	for _, kind := range []rabbitmq.QueueKind{rabbitmq.Quorum, rabbitmq.Classic} {
		tr, c, group := retrying(t, kind, "", transport.BrokerRetry{Attempts: 3, Wait: retryWait})
		m := message("retry.a", "body")
		m.Headers["k"] = "v"
		stored(t, tr.Send(t.Context(), []*transport.Message{m}))
		other := receive(t, tr, transport.Source{Group: newName(), Topics: []string{"#"}})
		for attempt := 1; attempt <= 3; attempt++ {
			fail(t, c.nextTry(attempt), attempt == 3)
		}
		p, err := tr.Unpark(t.Context(), group, m.ID)
		must(t, err)
		if p.Message.ID != m.ID || p.Message.Topic != m.Topic || p.Message.Headers["k"] != "v" || p.Attempts != 3 || p.Reason != errHandler.Error() {
			t.Errorf("parked was %+v, %+v", p, p.Message)
		}
		d := c.nextTry(1)
		for k := range d.Message().Headers {
			if strings.HasPrefix(k, "cap-parked-") || k == "x-death" {
				t.Errorf("header %q has come along", k)
			}
		}
		must(t, d.Ack())
		if _, err := tr.Unpark(t.Context(), group, ""); !errors.Is(err, rabbitmq.ErrNotParked) {
			t.Errorf("unpark when nothing is parked: %v", err)
		}
		other.nothing(tr, "last")
	}
}

func TestRetryAllParkedKeepsWhatTheQueueCannotTake(t *testing.T) {
	t.Parallel()
	tr, c, group := retrying(t, rabbitmq.Quorum, "", transport.BrokerRetry{Attempts: 1, Wait: retryWait})
	for range 3 {
		stored(t, tr.Send(t.Context(), []*transport.Message{message("retry.a", "body")}))
		fail(t, c.nextTry(1), true)
	}
	c.stop()
	client(t).deleteQueue(group)
	if err := tr.RetryAllParked(t.Context(), group, 3, func(n int) { t.Errorf("%d were returned", n) }); err == nil {
		t.Error("no error without a queue")
	}
	testwait.Eventually(t, "all are still parked", func() bool {
		n, err := tr.CountParked(t.Context(), group)
		return n == 3 && err == nil
	})
}

// TestBrokerRetryOfForeignMessages: the topic is not in a header, and other
// queues have put their marks on the message.
func TestBrokerRetryOfForeignMessages(t *testing.T) {
	t.Parallel()
	exchange := newName()
	_, c, group := retrying(t, rabbitmq.Quorum, exchange, transport.BrokerRetry{Attempts: 2, Wait: time.Millisecond})
	r := client(t)
	r.put(exchange, "retry.foreign", amqp091.Publishing{MessageId: "7", Body: []byte("x"), Headers: amqp091.Table{
		"x-death": []any{amqp091.Table{"queue": "another", "reason": "rejected", "count": int64(9), "routing-keys": []any{"another.topic"}}},
	}})
	first := c.nextTry(1)
	fail(t, first, false)
	second := c.nextTry(2)
	for _, d := range []transport.Retrier{first, second} {
		if topic := d.Message().Topic; topic != "retry.foreign" {
			t.Errorf("attempt %d: topic is %q", d.Attempt(), topic)
		}
	}
	fail(t, second, true)
	parked := r.get(group + ".dlq")
	if parked.Headers["cap-parked-reason"] != errHandler.Error() || parked.Headers["cap-parked-queue"] != group || parked.Headers["cap-msg-name"] != "retry.foreign" {
		t.Errorf("headers of the parked message: %v", parked.Headers)
	}
}

// TestMessageWithoutHeaderSpaceIsParked: its headers fill a frame. One that is larger
// would cost the connection, again and again: the broker makes it so for a retry, and
// what is said of a parked message would.
func TestMessageWithoutHeaderSpaceIsParked(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		attempts, free int
		cut, annotated bool // its largest header is left out; attempts and reason are there
	}{
		{1, 0, true, true},
		{1, 60, false, false},
		{1, 3000, false, true},
		{2, 0, true, true},
		{2, 60, true, true},
		{2, 3000, false, true},
	} {
		t.Run(fmt.Sprintf("%d attempts, space for %d bytes", c.attempts, c.free), func(t *testing.T) {
			t.Parallel()
			exchange := newName()
			tr, consumer, group := retrying(t, rabbitmq.Quorum, exchange, transport.BrokerRetry{Attempts: c.attempts, Wait: 50 * time.Millisecond})
			r := rawDial(t, testenv.RabbitMQ(t))
			const limit = 131072 - 8 - 14 - 4 - 2 - 4 - 1 - 11 // less what a frame has beside the text
			r.put(exchange, "retry.a", amqp091.Publishing{
				Headers: amqp091.Table{"small": int32(7), "k": strings.Repeat("v", limit-c.free)}, Body: []byte("full"),
			})
			r.close()
			for attempt := 1; attempt < c.attempts; attempt++ {
				fail(t, consumer.nextTry(attempt), false)
			}
			reason := errors.New(strings.Repeat("a long reason ", 400))
			if parked, err := consumer.nextTry(c.attempts).Fail(t.Context(), reason); err != nil || !parked {
				t.Fatalf("parked %t, %v", parked, err)
			}
			p, err := tr.Unpark(t.Context(), group, "")
			must(t, err)
			m := p.Message
			_, cut := m.Headers["cap-headers-cut"]
			if string(m.Body) != "full" || m.Topic != "retry.a" || m.Headers["small"] != "7" || cut != c.cut || cut != (m.Headers["k"] == "") {
				t.Errorf("topic %q, body %q, %d bytes of the large header, cut %t", m.Topic, m.Body, len(m.Headers["k"]), cut)
			}
			if annotated := p.Attempts == c.attempts && strings.HasPrefix(p.Reason, "a long reason"); annotated != c.annotated {
				t.Errorf("after %d attempts, for %.50q", p.Attempts, p.Reason)
			}
			d := consumer.nextTry(1)
			if string(d.Message().Body) != "full" || d.Message().Topic != "retry.a" {
				t.Errorf("it has come back as %q of %q", d.Message().Body, d.Message().Topic)
			}
			must(t, d.Ack())
		})
	}
}

// TestMessageThatFillsAFrameIsDeliveredAgain: the broker makes it larger than the
// client would take, which would cut off all consumers of the process forever.
func TestMessageThatFillsAFrameIsDeliveredAgain(t *testing.T) {
	t.Parallel()
	exchange := newName()
	tr := open(t, rabbitmq.Config{Exchange: exchange})
	c := receive(t, tr, transport.Source{Group: newName(), Topics: []string{"full", "last"}})
	r := client(t)
	r.put(exchange, "full", amqp091.Publishing{
		Headers: amqp091.Table{"k": strings.Repeat("v", 131072-8-14-4-2-1-4)}, Body: []byte("full"),
	})
	for range 3 {
		d := c.next()
		if string(d.Message().Body) != "full" {
			t.Errorf("body %q", d.Message().Body)
		}
		must(t, d.Nack(0))
	}
	c.nextAcked()
	c.nothing(tr, "last")
}

// Acknowledgements out of order are one command each, which a quorum queue takes only 32 at a time.
func TestStopKeepsManyAcknowledgements(t *testing.T) {
	t.Parallel()
	const n = 400
	tr, group := open(t, rabbitmq.Config{Queue: rabbitmq.Quorum}), newName()
	src := transport.Source{Group: group, Topics: []string{"retry.*"}, Window: n, Retry: &transport.BrokerRetry{}}
	c := receive(t, tr, src)
	var msgs []*transport.Message
	for range n {
		msgs = append(msgs, message("retry.a", "body"))
	}
	stored(t, tr.Send(t.Context(), msgs))
	var all []transport.Delivery
	for range n {
		all = append(all, c.next())
	}
	for _, d := range all[1:] {
		must(t, d.Ack())
	}
	c.stop()
	var left int
	testwait.Eventually(t, "the first message is back", func() bool {
		var err error
		left, err = tr.Backlog(t.Context(), src)
		return left > 0 && err == nil
	})
	if left != 1 {
		t.Errorf("%d acknowledged messages are back in the queue", left-1)
	}
}
