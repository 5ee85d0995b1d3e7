package rabbitmq_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// limitedGroup is an ordered group on an existing quorum queue with RabbitMQ 4's default limit.
type limitedGroup struct {
	t   *testing.T
	src transport.Source
	cfg rabbitmq.Config
}

func newLimitedGroup(t *testing.T, messages int) limitedGroup {
	t.Helper()
	r, src := newGroup(t)
	r.declare(src.Group, amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": 20})
	for i := range messages {
		r.put("", src.Group, amqp091.Publishing{Body: []byte(strconv.Itoa(i)), Headers: amqp091.Table{transport.HeaderKey: "k"}})
	}
	notes := map[string]*memoryNote{}
	src.Handover = func(name string) transport.Note {
		if notes[name] == nil {
			notes[name] = new(memoryNote)
		}
		return notes[name]
	}
	src.Elect = func(ctx context.Context, _ string, receive func(context.Context) error) error { return receive(ctx) }
	src.Retry = nil
	src.Ordered = true
	src.Window = 50
	src.Topics = nil
	cfg := rabbitmq.Config{URL: testenv.RabbitMQ(t), Queue: rabbitmq.AsIs, RefreshInterval: 50 * time.Millisecond}
	return limitedGroup{t: t, src: src, cfg: cfg}
}

// run is one life of a service, which ends after the given number of messages. They must come in order, from first on.
func (g limitedGroup) run(first, messages int, stores bool) error {
	g.t.Helper()
	tr := rabbitmq.New(g.cfg)
	defer func() { must(g.t, tr.Close()) }()
	ctx, cancel := context.WithTimeout(g.t.Context(), wait)
	defer cancel()
	next := first
	err := tr.Receive(ctx, g.src, func(_ context.Context, batch []transport.Delivery) {
		for _, d := range batch {
			if body := string(d.Message().Body); body != strconv.Itoa(next) {
				g.t.Errorf("got message %s, want %d", body, next)
			}
			next++
			if stores {
				must(g.t, d.Ack())
			}
		}
		if next == first+messages {
			cancel()
		}
	})
	if err == nil && next != first+messages {
		g.t.Fatalf("%d of %d messages were delivered", next-first, messages)
	}
	return err
}

const (
	inboxRefuses = false
	inboxStores  = true
)

func TestOrderedMessagesOutlastRestartsOnAQueueWithADeliveryLimit(t *testing.T) {
	t.Parallel()
	g := newLimitedGroup(t, 3)
	var err error
	for range 23 {
		err = g.run(0, 3, inboxRefuses)
	}
	wantSetupError(t, err, `{"delivery-limit":-1}`, "NoDeliveryLimit", g.src.Group)
	g.cfg.NoDeliveryLimit = true
	must(t, g.run(0, 3, inboxStores))
}

func TestStoringAMessageNearTheDeliveryLimitLetsTheNextReceiverStart(t *testing.T) {
	t.Parallel()
	g := newLimitedGroup(t, 3)
	for range 15 {
		must(t, g.run(0, 3, inboxRefuses))
	}
	must(t, g.run(0, 3, inboxStores))
	client(t).put("", g.src.Group, amqp091.Publishing{Body: []byte("3")})
	must(t, g.run(3, 1, inboxStores))
}
