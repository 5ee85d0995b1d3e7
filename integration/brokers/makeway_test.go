package brokers

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// cutOff returns a view of the store whose calls fail while down is set.
func cutOff(store storage.Storage, down *atomic.Bool) storage.Storage {
	return faultstore.Wrap(store, faultstore.Hooks{Before: func(context.Context, faultstore.Call) error {
		if down.Load() {
			return errors.New("no route to the database")
		}
		return nil
	}})
}

func TestReceiverWithoutDatabaseMakesWay(t *testing.T) {
	t.Parallel()
	eachOrderingBroker(t, func(t *testing.T, open opener) {
		t.Helper()
		var s sequence
		var down atomic.Bool
		store := newStore()
		first := harness.StartBus(t, cutOff(store, &down), open(nil), harness.WithSubscriptions(s.subscription()), harness.WithShortLease)
		publisher := harness.Start(t, newBus(t, open(nil)))
		s.publish(t, publisher, 30)
		s.wantNoneOvertaken(t)
		testwait.Eventually(t, "the outcomes are stored", func() bool { // otherwise those handlers would run again
			return !slices.ContainsFunc(rows(t, first, operator.Received), func(m *operator.Message) bool { return m.State != operator.Succeeded })
		})

		down.Store(true)
		s.publish(t, publisher, 30)
		second := startInstances(t, 1, store, open, s.subscription())[0]
		s.wantNoneOvertaken(t)

		down.Store(false)
		harness.Stop(t, second)
		s.publish(t, publisher, 30)
		s.wantNoneOvertaken(t)
		wantHealthy(t, first)
	})
}

func TestRabbitMQAutoDeleteQueueOutlastsDatabaseOutage(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg := rabbitConfig(t)
	cfg.Queue = rabbitmq.Classic
	cfg.AMQP.Queue.AutoDelete = true
	open := rabbitOpener(t, cfg)
	var seen harness.Journal
	var down atomic.Bool
	bus := harness.StartBus(t, cutOff(newStore(), &down), open(nil), harness.WithSubscriptions(harness.Subscribe("order.placed", seen.Handle)), harness.WithShortLease)
	publisher := harness.Start(t, newBus(t, open(nil)))
	seen.WaitFor(t, harness.PublishRange(t, publisher, "order.placed", 0, 1))

	down.Store(true)
	harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, "order.placed", "waiting"))
	waitSent(t, publisher)
	testwait.Eventually(t, "the lease ends", func() bool { return !bus.Health(t.Context()).Handling.Living })
	time.Sleep(harness.ShortLease) // a receiver that makes way has done so by now
	down.Store(false)
	seen.WaitFor(t, []string{"waiting"})
}
