package adopting

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

var errDatabase = errors.New("the database fails")

// limitedQueue declares a quorum queue with a delivery limit of 20, and returns the configuration that reads it.
func (r *rabbit) limitedQueue() (queue string, _ rabbitmq.Config) {
	r.t.Helper()
	queue = r.name("q")
	args := amqp091.Table{"x-queue-type": "quorum"}
	if version, _ := r.conn.Properties["version"].(string); strings.HasPrefix(version, "3.") {
		args["x-delivery-limit"] = 20 // the default of RabbitMQ 4
	}
	_, err := r.QueueDeclare(queue, true, false, false, false, args)
	harness.Must(r.t, err)
	return queue, rabbitmq.Config{
		URL: r.url, Queue: rabbitmq.AsIs, Queues: map[string]string{"g.v1": queue}, Routes: map[string]rabbitmq.Route{"t": {Key: queue}},
	}
}

func (r *rabbit) putKeyed(queue string, bodies []string) {
	r.t.Helper()
	for _, n := range bodies {
		harness.Must(r.t, r.Publish("", queue, false, false, amqp091.Publishing{MessageId: n, Headers: amqp091.Table{transport.HeaderKey: "k"}, Body: quoted(n)}))
	}
}

func TestRestartsWhileTheInboxRefusesRowsLoseNoKeyedMessage(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	r, j, store := newRabbit(t), new(harness.Journal), memstore.New(memstore.Config{})
	queue, cfg := r.limitedQueue()
	cfg.RefreshInterval = 100 * time.Millisecond
	r.putKeyed(queue, numbers(0, 5))
	start := func(s storage.Storage) *cap.Bus {
		return harness.StartBus(t, s, closing(t, rabbitmq.New(cfg)), harness.WithSubscriptions(harness.Subscribe("t", j.Handle)))
	}
	stopsReceiving := false
	for range 23 {
		var refused atomic.Bool
		bus := start(faultstore.Wrap(store, faultstore.Hooks{Accept: func(context.Context, faultstore.Member, []*storage.Record) ([]*storage.Record, error) {
			refused.Store(true)
			return nil, errDatabase
		}}))
		testwait.Eventually(t, "the inbox refuses a row, or the group stops receiving", func() bool {
			stopsReceiving = harness.Mentions(bus.Health(t.Context()).Reasons, `{"delivery-limit":-1}`)
			return stopsReceiving || refused.Load()
		})
		harness.Stop(t, bus)
	}
	if !stopsReceiving {
		t.Error("Health does not name the policy")
	}
	cfg.NoDeliveryLimit = true
	start(store)
	j.Wait(t, 5)
	if got := j.Entries(); !slices.Equal(got, numbers(0, 5)) {
		t.Errorf("handled %v", got)
	}
}

//nolint:paralleltest // timed tests run alone
func TestTimedElectedReceiverAfterBothConnectionsAreReset(t *testing.T) {
	testenv.Timed(t)
	r, j := newRabbit(t), new(harness.Journal)
	queue, cfg := r.limitedQueue()
	address, err := url.Parse(r.url)
	harness.Must(t, err)
	network := testenv.NewHole(t, address.Host)
	address.Host = network.Addr
	cfg.URL = address.String()
	var resets atomic.Bool
	store := faultstore.Wrap(memstore.New(memstore.Config{}), faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
		if c.Method == "DeleteEntry" && resets.Load() { // so the claim stays
			return errDatabase
		}
		return nil
	}})
	harness.StartBus(t, store, closing(t, rabbitmq.New(cfg)), harness.WithSubscriptions(harness.Subscribe("t", j.Handle, subscribe.Ordered())),
		func(o *cap.Options) { o.FallbackWindow = 15 * time.Second })
	r.putKeyed(queue, numbers(0, 1))
	j.Wait(t, 1)

	resets.Store(true)
	defer resets.Store(false)
	network.Forget()
	network.Drop()
	network.Open()
	begun := time.Now()
	r.putKeyed(queue, numbers(1, 2))
	j.Wait(t, 2)
	testenv.WantWithin(t, "the pause", time.Since(begun), 6*time.Second)
}
