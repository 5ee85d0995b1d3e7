package brokers

import (
	"errors"
	"slices"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// Where all topics share a log, the transport skips those without a subscription.
func TestMapForeignAppliesBeforeTheTransportSkips(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	shared := slices.DeleteFunc(pulsarLayouts(), func(l layout) bool { return l.name != "pulsar-shared" })
	for _, l := range append(shared, kafkaLayout("kafka", "all"), redisLayout("redis", "all"), rocketMQLayout()) {
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			tr, store, seen := l.prepare(t)(new(network)), newStore(), new(harness.Journal)
			harness.StartBus(t, store, tr, harness.WithSubscriptions(harness.Subscribe("placed", seen.Handle)), func(o *cap.Options) {
				o.MapForeign = func(m *cap.Message) (transport.Identity, error) {
					switch string(m.Body) {
					case `"mapped"`:
						return transport.Identity{Topic: "placed"}, nil
					case `"refused"`:
						return transport.Identity{}, errors.New("refused")
					}
					return transport.Identity{}, nil
				}
			})
			if tr.Traits().Routing { // it sends only what some group wants
				declare(t, tr, "other", "raw")
			}
			send(t, tr, "raw", "skipped", "refused", "mapped")
			seen.WaitFor(t, []string{"mapped"})
			testwait.Eventually(t, "the refused message is kept", func() bool { return len(store.Records(storage.Inbox)) == 2 })
		})
	}
}
