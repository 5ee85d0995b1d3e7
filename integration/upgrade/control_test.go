package upgrade

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format3"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

// testHeldErasedAndAttempts has one version leave a held key, erased and given-up messages, and
// their attempts. The other must read them all, respect them, and continue the attempts.
func testHeldErasedAndAttempts(t *testing.T, d *deployment, writerProgram, readerProgram string) {
	t.Helper()
	d.cfg.Hold, d.cfg.Lease = true, testwait.Timeout
	faulty := d.cfg
	faulty.Faulty = true
	writer := start(t, writerProgram, "writer", faulty)
	events := []service.Event{{Name: "inbox-failed", Key: "k"}, {Name: "behind", Key: "k"}, {Name: "succeeded"}}
	writer.do("publish", events...)
	writer.do("publish", service.Event{Name: "inbox-panicking"}, service.Event{Name: "inbox-retrying"}, service.Event{Name: "tomorrow", Delay: day})
	held := writer.await("inbox-failed", func(h format3.History) bool { return h.Message.Held && len(h.Attempts) > 0 })
	givenUp := writer.await("inbox-panicking", func(h format3.History) bool { return len(h.Attempts) > 0 && h.Attempts[0].PanicAt != "" })
	unfinished := writer.await("inbox-retrying", func(h format3.History) bool { return len(h.Attempts) > 0 })
	succeeded := writer.await("succeeded", func(h format3.History) bool { return h.Message.State == operator.Succeeded })
	writer.await("behind", func(h format3.History) bool { return h.Message.State == operator.Scheduled })
	writer.stop()

	writer = launch(t, writerProgram, "writer", d.cfg)
	writer.wantChanged(1, "give up", givenUp.Message.ID)
	writer.wantChanged(2, "erase received", unfinished.Message.ID, succeeded.Message.ID)
	writer.wantChanged(1, "erase published", find(writer.do("list").Rows, "published", "tomorrow").ID)
	stored := writer.do("histories").State
	reader := launch(t, readerProgram, "reader", d.cfg)
	wantReply(t, "histories", stored, d.readers(reader, writer)...)

	// The erased rows must recognize these duplicates.
	res, err := d.operator.Requeue(t.Context(), operator.Published, unfinished.Message.MessageID, succeeded.Message.MessageID)
	must(t, err)
	must(t, res.Err())
	reader.do("start")
	later := []service.Event{{Name: "received by the reader", Key: "k"}, {Name: "other key", Key: "l"}}
	reader.do("publish", later...)
	events = append(events, later...)
	reader.await("other key", func(h format3.History) bool { return h.Message.State == operator.Succeeded })
	if effects := d.readEffects(); len(effects) != 2 {
		t.Fatalf("a message has run that is erased, given up or of a held key: %+v", effects)
	}

	reader.wantChanged(0, "retry", unfinished.Message.ID)
	reader.wantChanged(1, "retry all") // the held message, and not the one that was given up
	wantOneEffectEach(t, events, d.drain(len(events)))
	for _, in := range d.readers(reader, writer) {
		both := in.await("inbox-failed", func(h format3.History) bool { return len(h.Attempts) > 0 && h.Attempts[0].Error == "" })
		if !slices.Equal(both.Attempts[1:], held.Attempts) {
			t.Errorf("the %s reads the attempts %+v, want a success after %+v", in.name, both.Attempts, held.Attempts)
		}
	}
	reader.stop()
}

// testGiveUpInFlight has one version give up a message while the other runs its handler.
func testGiveUpInFlight(t *testing.T, d *deployment, handlerProgram, operatorProgram string) {
	t.Helper()
	d.cfg.Gated, d.cfg.Lease = true, testwait.Timeout
	handler, admin := start(t, handlerProgram, "handler", d.cfg), launch(t, operatorProgram, "operator", d.cfg)
	event := service.Event{Name: "given up"}
	handler.do("publish", event)
	testwait.Eventually(t, "the handler runs", func() bool { return handler.number("starts") > 0 })
	id := find(admin.do("list").Rows, "received", event.Name).ID
	admin.wantChanged(1, "give up", id)
	admin.wantChanged(0, "retry", id) // its attempt has not ended
	handler.do("open gate")
	testwait.Eventually(t, "the instance confirms the change, which allows a retry", func() bool { return admin.number("retry", id) == 1 })
	wantOneEffectEach(t, []service.Event{event}, d.drain(1))
	if n := handler.number("starts"); n != 2 {
		t.Errorf("the handler has started %d times, want one attempt that cannot commit and one that does", n)
	}
	handler.stop()
}

// await waits until the inbox row of an event meets a condition, as this instance reads it.
func (in *instance) await(name string, cond func(format3.History) bool) (found format3.History) {
	in.t.Helper()
	testwait.Eventually(in.t, in.name+" reads the expected state of "+name, func() bool {
		var all map[string]format3.History
		must(in.t, json.Unmarshal(in.do("histories").State, &all))
		for _, found = range all {
			if found.Message.Box == "received" && found.Message.Headers["name"] == name {
				return cond(found)
			}
		}
		return false
	})
	return found
}

func (in *instance) wantChanged(want int, op string, ids ...string) {
	in.t.Helper()
	if got := in.number(op, ids...); got != want {
		in.t.Fatalf("%s: %s has changed %d messages, want %d", in.name, op, got, want)
	}
}
