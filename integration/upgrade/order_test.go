package upgrade

import (
	"slices"
	"strconv"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format6"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

// awaitReceived returns the inbox row of an event once it has the state.
func (in *instance) awaitReceived(e service.Event, state operator.State) (row *operator.Message) {
	in.t.Helper()
	testwait.Eventually(in.t, e.Name+" is in the inbox", func() bool {
		row = find(in.do("list").Rows, "received", e.Name)
		return row != nil && row.State == state
	})
	return row
}

// sendAgain repeats a message that the outbox has sent.
func (d *deployment) sendAgain(in *instance, e service.Event) {
	d.t.Helper()
	testwait.Eventually(d.t, e.Name+" is sent again", func() bool {
		row := find(in.do("list").Rows, "published", e.Name)
		if row.State != operator.Succeeded {
			return false
		}
		res, err := d.operator.Requeue(d.t.Context(), operator.Published, row.ID)
		must(d.t, err)
		return res.Done == 1
	})
}

// continuesOrder has one version leave a blocked order, which the other continues. If before is empty, the
// first has no shared order yet, so that its rows have the handler's former name.
func continuesOrder(before, after string) scenario {
	return func(t *testing.T, d *deployment, firstProgram, secondProgram string) {
		t.Helper()
		events := []service.Event{{Name: "handled", Key: "k"}, {Name: "key-1", Key: "k"}, {Name: "behind", Key: "k"}, {Name: "later", Key: "k"}}
		cfg := d.cfg
		cfg.Faulty = true
		cfg.Order = before
		first := start(t, firstProgram, "first", cfg)
		first.do("publish", events[:3]...)
		first.awaitReceived(events[1], operator.Retrying)
		stored := first.awaitReceived(events[2], operator.Scheduled)
		first.stop()

		cfg.Faulty = false
		cfg.Order = after
		second := start(t, secondProgram, "second", cfg)
		second.do("publish related", events[3])
		d.sendAgain(second, events[0])
		wantOneEffectEach(t, events, d.drain(len(events)))
		if later := second.awaitReceived(events[3], operator.Succeeded); later.Subscriber != after || later.Key != stored.Key {
			t.Errorf("a new row has the subscriber %q and the key %q, want %q and %q", later.Subscriber, later.Key, after, stored.Key)
		}
		second.stop()
	}
}

// testAddedHandler adds a handler to the first version's order. It is rolled back, and returns with the second version.
func testAddedHandler(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	d.cfg.Order = format6.ByKey
	without := d.cfg
	without.WithoutRelated = true
	first := start(t, firstProgram, "first", without)
	var events []service.Event
	publish := func() {
		for _, op := range []string{"publish related", "publish", "publish related", "publish"} {
			e := service.Event{Name: "change " + strconv.Itoa(len(events)), Key: "k"}
			events = append(events, e)
			first.do(op, e)
		}
	}
	addingProgram := firstProgram
	if d.rolling {
		addingProgram = secondProgram
	}
	adding := start(t, addingProgram, "adding", d.cfg)
	publish()
	d.drain(len(events))
	adding.stop()
	publish()
	first.awaitReceived(events[len(events)-1], operator.Scheduled)
	if !d.rolling {
		first.stop()
	}
	second := start(t, secondProgram, "returned", d.cfg)
	if d.rolling {
		publish()
		defer first.stop()
	}
	wantOneEffectEach(t, events, d.drain(len(events)))
	second.stop()
}

// needElection gives the ordered group a queue without a single active consumer.
func (d *deployment) needElection() {
	d.t.Helper()
	d.declareWithoutOrder("keyed")
	d.cfg.Order = format6.Sequential
}

// testElectionNote has a killed receiver leave the note about its consumer. Its successor in the other version
// writes the same note, and deletes it when it stops.
func testElectionNote(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	d.needElection()
	notes := func() []string {
		return harness.Strings(t, d.db, "SELECT encode(kind || name || content, 'escape') FROM cap_bus_metadata WHERE kind LIKE 'note%'")
	}
	events := []service.Event{{Name: "first", Key: "k"}, {Name: "second", Key: "k"}}
	first := start(t, firstProgram, "first", d.cfg)
	first.do("publish", events[0])
	d.drain(1)
	first.kill()
	left := notes()

	second := start(t, secondProgram, "second", d.cfg)
	second.do("publish", events[1])
	wantOneEffectEach(t, events, d.drain(len(events)))
	if written := notes(); len(left) != 1 || !slices.Equal(written, left) {
		t.Errorf("the first receiver has left the notes %q, and the second has %q", left, written)
	}
	second.stop()
	if remaining := notes(); len(remaining) > 0 {
		t.Errorf("the notes %q remain after a clean stop", remaining)
	}
}

// testElection checks that both versions take part in the same election.
func testElection(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	d.needElection()
	const claims = " FROM cap_bus_metadata WHERE kind LIKE 'elect%'"
	events := []service.Event{{Name: "alone", Key: "k"}, {Name: "side by side", Key: "k"}, {Name: "taken over", Key: "k"}}

	first := start(t, firstProgram, "first", d.cfg)
	first.do("publish", events[0])
	d.drain(1)
	var elections, candidates []string
	testwait.Eventually(t, "the first has a claim", func() bool {
		elections = harness.Strings(t, d.db, "SELECT encode(kind, 'hex')"+claims)
		candidates = harness.Strings(t, d.db, "SELECT encode(name, 'hex')"+claims)
		return len(elections) > 0 && len(candidates) > 0
	})
	second := start(t, secondProgram, "second", d.cfg)
	second.do("publish", events[1])
	d.drain(2)
	first.kill()
	second.do("publish", events[2])
	wantOneEffectEach(t, events, d.drain(len(events)))
	testwait.Eventually(t, "the second has a claim in the same election", func() bool {
		joined := harness.Strings(t, d.db, "SELECT encode(kind, 'hex')"+claims+" AND encode(name, 'hex') NOT IN ?", candidates)
		return slices.ContainsFunc(joined, func(kind string) bool { return slices.Contains(elections, kind) })
	})
	second.stop()
}
