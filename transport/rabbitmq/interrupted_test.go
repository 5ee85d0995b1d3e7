package rabbitmq_test

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// Each receiver ends without an answer, as when instances restart while the inbox is down.
func TestInterruptedDeliveriesOutlastADeliveryLimit(t *testing.T) {
	t.Parallel()
	r, src := newGroup(t)
	src.Retry = nil
	r.declare(src.Group, amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": 2})
	tr := open(t, rabbitmq.Config{Queue: rabbitmq.AsIs})
	must(t, tr.Declare(t.Context(), src))
	id := sendOne(t, tr)
	for range 6 {
		c := receive(t, tr, src)
		if m := c.next().Message(); m.ID != id || m.Topic != "a" {
			t.Errorf("got %+v", m)
		}
		c.stop()
	}
	if risks := tr.Audit(t.Context()).Risks; len(risks) > 0 {
		t.Errorf("the risks are %q", risks)
	}
}

func TestInterruptedOrderedDeliveryIsReported(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	tr := open(t, rabbitmq.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	src := transport.Source{Group: newName(), Topics: []string{"a"}, Ordered: true}
	must(t, tr.Declare(t.Context(), src))
	id := sendOne(t, tr)
	for interruptions := range 3 {
		c := receive(t, tr, src)
		c.next()
		c.stop()
		risks := strings.Join(tr.Audit(t.Context()).Risks, "\n")
		if want := interruptions == 2; strings.Contains(risks, id) != want || strings.Contains(log.String(), id) != want {
			t.Errorf("after %d interruptions, the risks are %q and the log is %q", interruptions, risks, &log)
		}
	}
}

// A quorum queue's message is replaced by a copy after every second interruption.
func TestEveryInterruptedDeliveryIsRedelivered(t *testing.T) {
	t.Parallel()
	for _, kind := range []rabbitmq.QueueKind{rabbitmq.Quorum, rabbitmq.Classic} {
		tr := open(t, rabbitmq.Config{Queue: kind})
		src := transport.Source{Group: newName(), Topics: []string{"a"}, Retry: &transport.BrokerRetry{}}
		must(t, tr.Declare(t.Context(), src))
		sendOne(t, tr)
		for interruptions := range 5 {
			c := receive(t, tr, src)
			if got := c.nextTry(1).Redelivered(); got != (interruptions > 0) {
				t.Errorf("%v: after %d interruptions, Redelivered is %t", kind, interruptions, got)
			}
			c.stop()
		}
	}
}
