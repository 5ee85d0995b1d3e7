package upgrade

import (
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format7"
	"github.com/capbus/gocap/operator"
)

// testDroppedTopic has one version remove the only subscription of a topic. The other version drops that topic's
// messages, and keeps them again once the subscription has returned.
func testDroppedTopic(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	const topic = "keyed"
	without := d.with("plain")
	with := without
	with.ShipTopic = topic
	start(t, firstProgram, "first worker", with).stop()
	start(t, firstProgram, "first web", without).stop()
	launch(t, firstProgram, "operator", without).send(service.Command{Op: "unsubscribe", Args: []string{"plain", format7.Ship}})

	web := start(t, secondProgram, "second web", without)
	web.do("publish", service.Event{Name: "dropped", Key: "k"})
	d.drain(0)
	stored, err := d.operator.List(t.Context(), operator.Filter{Box: operator.Received, Topic: topic}, operator.Page{})
	must(t, err)
	if len(stored.Messages) > 0 {
		t.Errorf("the inbox has %+v", stored.Messages[0])
	}

	start(t, secondProgram, "returned worker", with).stop()
	web.do("publish", service.Event{Name: "kept", Key: "k"})
	web.awaitRowOfShip()
	worker := start(t, secondProgram, "returned worker, restarted", with)
	wantOneEffectEach(t, []service.Event{{Name: format7.Ship + " kept"}}, d.drain(1))
	worker.stop()
	web.stop()
}
