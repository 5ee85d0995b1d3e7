package upgrade

import (
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format7"
)

// testUnboundTopic has one version unbind a topic from a group. The other version must skip the topic's
// messages in that group, until a subscription binds it again.
func testUnboundTopic(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	subscribed := d.cfg
	subscribed.ShipTopic = "keyed"
	events := []service.Event{{Name: "before", Key: "k"}, {Name: format7.Ship + " before"}}
	first := start(t, firstProgram, "first", subscribed)
	first.do("publish", events[0])
	d.drain(len(events))
	first.stop()
	launch(t, firstProgram, "operator", d.cfg).do("unbind", service.Event{Name: subscribed.ShipTopic})

	second := start(t, secondProgram, "second", d.cfg)
	// The second event moves the group's position past the first one, so it must reach the broker later.
	for _, event := range []service.Event{{Name: "unbound", Key: "k"}, {Name: "still bound"}} {
		second.do("publish", event)
		events = append(events, event)
		d.drain(len(events))
	}
	if rows := d.count(d.db.Table("cap_received")); rows != len(events) {
		t.Errorf("the inbox has %d rows, want %d", rows, len(events))
	}
	second.stop()

	second = start(t, secondProgram, "second, subscribed", subscribed)
	after := service.Event{Name: "after", Key: "k"}
	second.do("publish", after)
	events = append(events, after, service.Event{Name: format7.Ship + " after"})
	if d.cfg.Broker.Kind == "nats" && d.formats[secondProgram] >= 14 { // elsewhere, the topic starts at the group's position
		events = append(events, service.Event{Name: format7.Ship + " unbound"})
	}
	wantOneEffectEach(t, events, d.drain(len(events)))
	second.stop()
}
