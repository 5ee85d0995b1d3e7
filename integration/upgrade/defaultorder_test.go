package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// keyedTraffic publishes events with keys. It remembers which of them may be overtaken.
type keyedTraffic struct {
	d      *deployment
	events []service.Event // without their keys, unless they must keep their order
}

// publish sends events through each instance, and waits for their effects.
func (k *keyedTraffic) publish(inOrder bool, running ...*instance) {
	k.d.t.Helper()
	for _, in := range running {
		var events []service.Event
		for _, key := range []string{"a", "a", "a", "b", "b", "b"} {
			events = append(events, k.add(service.Event{Name: fmt.Sprint("event-", len(k.events)), Key: key}, inOrder))
		}
		in.do("publish", events...)
	}
	k.check()
}

func (k *keyedTraffic) add(e service.Event, inOrder bool) service.Event {
	k.events = append(k.events, e)
	if !inOrder {
		k.events[len(k.events)-1].Key = ""
	}
	return e
}

func (k *keyedTraffic) check() {
	k.d.t.Helper()
	wantOneEffectEach(k.d.t, k.events, k.d.drain(len(k.events)))
}

// testDefaultOrderRollout deploys a subscription without an order option, whose messages have keys, and rolls it
// back. The order holds while no instance of the release runs.
func testDefaultOrderRollout(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.WithoutOrderOption = true
	traffic := &keyedTraffic{d: d}
	old := start(t, oldProgram, "old", d.cfg)
	old.do("publish", traffic.add(service.Event{Name: "without a key"}, false)) // both groups exist once it is handled
	traffic.publish(false, old)
	faulty := d.cfg
	faulty.Faulty = true
	faulty.SoundBroker = true
	first := start(t, newProgram, "first", faulty)
	traffic.publish(false, old, first)
	old.stop()
	second := start(t, newProgram, "second", faulty)
	traffic.publish(true, first, second)

	blocked := []service.Event{traffic.add(service.Event{Name: "key-1", Key: "k"}, false), traffic.add(service.Event{Name: "behind", Key: "k"}, false)}
	first.do("publish", blocked[0])
	first.awaitReceived(blocked[0], operator.Retrying)
	second.do("publish", blocked[1])
	second.awaitReceived(blocked[1], operator.Scheduled)
	second.stop()
	first.stop()
	if d.effectsWhere(map[string]any{"name": blocked[1].Name}) > 0 {
		t.Error("an event has overtaken one that fails")
	}
	publisher := d.publisherID()
	if d.db != nil {
		stored := harness.Strings(t, d.db, "SELECT ordering_key FROM cap_received WHERE expires_at IS NULL")
		if want := wire.ScopedKey("k", publisher, ""); !slices.Equal(stored, []string{want, want}) {
			t.Errorf("the unfinished rows have the keys %q, want %q", stored, want)
		}
	}

	old = start(t, oldProgram, "old, restarted", d.cfg) // it finishes the rows with scoped keys
	traffic.publish(false, old)
	old.stop()
	first = start(t, newProgram, "first, restarted", d.cfg)
	traffic.publish(true, first)
	first.stop()
	if id := d.publisherID(); id != publisher {
		t.Errorf("the id of the outbox was %s, and is %s after the rollback", publisher, id)
	}
}

func (d *deployment) publisherID() string {
	d.t.Helper()
	entries, err := d.metadata.Entries(d.t.Context(), storage.EntryQuery{Kind: "publisher", Limit: 2})
	must(d.t, err)
	if len(entries) != 1 {
		d.t.Fatalf("the outbox has the ids %v", entries)
	}
	return entries[0].Name
}

// testNewQueueRollback follows the changelog's way back from queues that the working tree has created.
func testNewQueueRollback(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.WithoutOrderOption = true
	traffic := &keyedTraffic{d: d}
	current := start(t, newProgram, "new", d.cfg)
	traffic.publish(true, current)

	refused := launch(t, oldProgram, "old, unchanged", d.cfg)
	if reply := refused.exchange(service.Command{Op: "start"}); !strings.Contains(reply.Error, "x-single-active-consumer") {
		t.Errorf("without AsIs, the start of the release has the result %q", reply.Error)
	}
	refused.kill()

	cfg := d.cfg
	cfg.Broker.QueuesAsIs = true
	old := start(t, oldProgram, "old", cfg)
	traffic.publish(false, current, old)
	current.stop()
	old.do("publish", traffic.add(service.Event{Name: "without a key"}, false))
	traffic.publish(false, old)
	old.stop()
}

// deployOnRabbitMQ is for scenarios that the working tree may begin. The plain group's queue is from before
// the upgrade, because a release cannot declare one that the working tree has created; see testNewQueueRollback.
func deployOnRabbitMQ(t *testing.T) *deployment {
	t.Helper()
	d := broker{start: useRabbitMQ}.deploy(t)
	d.declareWithoutOrder("plain")
	return d
}

// declareWithoutOrder gives a group a RabbitMQ queue without a single active consumer.
func (d *deployment) declareWithoutOrder(group string) {
	d.t.Helper()
	tr := rabbitmq.New(rabbitmq.Config{URL: d.cfg.Broker.Address})
	must(d.t, tr.Declare(d.t.Context(), transport.Source{Group: group + "." + d.cfg.Broker.Version}))
	must(d.t, tr.Close())
}
