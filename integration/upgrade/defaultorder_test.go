package upgrade

import (
	"fmt"
	"slices"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// These say whether the events of keyedTraffic must keep their order.
const (
	keyOrder = true
	anyOrder = false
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

// testQueueWithoutOrderOption has the working tree keep the order of keys in a queue that the release has
// created for a subscription without an order option.
func testQueueWithoutOrderOption(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.WithoutOrderOption = true
	traffic := &keyedTraffic{d: d}
	old := start(t, oldProgram, "old", d.cfg)
	old.do("publish", traffic.add(service.Event{Name: "without a key"}, anyOrder)) // both groups exist once it is handled
	traffic.publish(anyOrder, old)
	old.stop()
	current := start(t, newProgram, "new", d.cfg)
	traffic.publish(keyOrder, current)
	current.stop()
}

// testDefaultOrderRollout deploys a subscription without an order option, whose messages have keys, and rolls it
// back. The order holds throughout.
func testDefaultOrderRollout(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.WithoutOrderOption = true
	traffic := &keyedTraffic{d: d}
	old := start(t, oldProgram, "old", d.cfg)
	old.do("publish", traffic.add(service.Event{Name: "without a key"}, anyOrder)) // both groups exist once it is handled
	traffic.publish(keyOrder, old)
	publisher := d.publisherID()
	first := start(t, newProgram, "first", d.withFaultyHandlers())
	traffic.publish(keyOrder, old, first)
	old.stop()
	second := start(t, newProgram, "second", d.withFaultyHandlers())
	traffic.publish(keyOrder, first, second)

	traffic.block(first)
	traffic.publishBehind(second)
	second.stop()
	first.stop()
	d.wantBlockedKeys(publisher)

	old = start(t, oldProgram, "old, restarted", d.cfg)
	traffic.publish(keyOrder, old)
	old.stop()
	first = start(t, newProgram, "first, restarted", d.cfg)
	traffic.publish(keyOrder, first)
	first.stop()
	if id := d.publisherID(); id != publisher {
		t.Errorf("the id of the outbox was %s, and is %s after the rollback", publisher, id)
	}
}

// testScopedKeys has one version leave a blocked key. The other version publishes with the same publisher id,
// and so its message waits behind that key.
func testScopedKeys(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	d.cfg.WithoutOrderOption = true
	traffic := &keyedTraffic{d: d}
	first := start(t, firstProgram, "first", d.withFaultyHandlers())
	traffic.block(first)
	first.stop()
	publisher := d.publisherID()

	second := start(t, secondProgram, "second", d.withFaultyHandlers())
	behind := traffic.publishBehind(second)
	second.stop()
	if id := behind.Headers["cap-publisher"]; id != publisher {
		t.Errorf("the second version publishes as %q, want %q", id, publisher)
	}
	d.wantBlockedKeys(publisher)

	second = start(t, secondProgram, "second, repaired", d.cfg)
	traffic.check()
	second.stop()
}

// testDerivedPublisherID checks that both versions derive the same id for the new outbox of a service.
func testDerivedPublisherID(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.DefaultGroup = "shop"
	entriesOf := func(program string) map[string]string {
		start(t, program, "instance", d.cfg).stop()
		return removeEntries(t, d.metadata, awaitEntries(t, d.metadata, entryCounts{"publisher": 1, "publisher-choice": 1}))
	}
	released := entriesOf(oldProgram)
	wantFields(t, entriesOf(newProgram), released)
}

// testNamelessPublisher checks that a publisher without a name keeps the id that the release has given it. It gets
// another one only after the changelog's step, which deletes both entries.
func testNamelessPublisher(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	idOf := func(program string) string {
		start(t, program, "instance", d.cfg).stop()
		return awaitEntries(t, d.metadata, entryCounts{"publisher": 1})[0].Name
	}
	ids := []string{idOf(oldProgram)}
	if upgraded := idOf(newProgram); upgraded != ids[0] {
		t.Fatalf("the id has changed from %s to %s", ids[0], upgraded)
	}
	for range 2 {
		must(t, d.metadata.DeleteEntry(t.Context(), "publisher", ids[len(ids)-1]))
		must(t, d.metadata.DeleteEntry(t.Context(), "publisher-choice", "id"))
		id := idOf(newProgram)
		if slices.Contains(ids, id) {
			t.Fatalf("a new outbox has got the id %s again", id)
		}
		ids = append(ids, id)
	}
}

// withFaultyHandlers returns the configuration of an instance on which only handlers fail.
func (d *deployment) withFaultyHandlers() service.Config {
	cfg := d.cfg
	cfg.Faulty = true
	cfg.SoundBroker = true
	return cfg
}

// block publishes an event of the key "k", and waits until it has failed. All instances must have faulty handlers.
func (k *keyedTraffic) block(in *instance) {
	k.d.t.Helper()
	e := k.add(service.Event{Name: "key-1", Key: "k"}, keyOrder)
	in.do("publish", e)
	in.awaitReceived(e, operator.Retrying)
}

// publishBehind publishes another event of the blocked key, and returns its inbox row.
func (k *keyedTraffic) publishBehind(in *instance) *operator.Message {
	k.d.t.Helper()
	e := k.add(service.Event{Name: "behind", Key: "k"}, keyOrder)
	in.do("publish", e)
	return in.awaitReceived(e, operator.Scheduled)
}

// wantBlockedKeys checks that the events of block and publishBehind wait under the same scoped key.
func (d *deployment) wantBlockedKeys(publisher string) {
	d.t.Helper()
	if d.effectsWhere(map[string]any{"name": "behind"}) > 0 {
		d.t.Error("an event has overtaken one that fails")
	}
	if d.db == nil {
		return
	}
	stored := harness.Strings(d.t, d.db, "SELECT ordering_key FROM cap_received WHERE expires_at IS NULL")
	if want := wire.ScopedKey("k", publisher, ""); !slices.Equal(stored, []string{want, want}) {
		d.t.Errorf("the unfinished rows have the keys %q, want %q", stored, want)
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

// declareWithoutOrder gives a group a RabbitMQ queue without a single active consumer.
func (d *deployment) declareWithoutOrder(group string) {
	d.t.Helper()
	tr := rabbitmq.New(rabbitmq.Config{URL: d.cfg.Broker.Address})
	must(d.t, tr.Declare(d.t.Context(), transport.Source{Group: group + "." + d.cfg.Broker.Version}))
	must(d.t, tr.Close())
}
