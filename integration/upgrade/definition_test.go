package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format13"
	"github.com/capbus/gocap/integration/upgrade/service/format7"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

// testAbsentSubscriptionRollout has a worker of the last release stop beside an upgraded
// role that lacks its subscription. That role collects the worker's messages, which either release then handles.
func testAbsentSubscriptionRollout(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	with := d.cfg
	with.ShipTopic = "plain.event"
	oldWorker := start(t, oldProgram, "old worker", with)
	web := start(t, newProgram, "web", d.cfg)
	oldWorker.stop()
	var want []service.Event
	for i, program := range []string{oldProgram, newProgram} {
		name := fmt.Sprint("order ", i)
		web.do("publish", service.Event{Name: name})
		web.awaitRowOfShip()
		worker := start(t, program, "worker of "+name, with)
		want = append(want, service.Event{Name: name}, service.Event{Name: format7.Ship + " " + name})
		wantOneEffectEach(t, want, d.drain(len(want)))
		worker.stop()
	}
	web.stop()
}

func (in *instance) awaitRowOfShip() {
	in.t.Helper()
	testwait.Eventually(in.t, "a row waits for the worker", func() bool {
		return slices.ContainsFunc(in.do("list").Rows, func(m *operator.Message) bool {
			return m.Subscriber == format7.Ship && m.State == operator.Scheduled
		})
	})
}

// testStoredDefinitions has one version define a subscription that its last instance lacks. The other version
// refuses a rename, and collects that subscription's messages.
func testStoredDefinitions(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	with := d.cfg
	with.ShipTopic = "plain.event"
	start(t, firstProgram, "first worker", with).stop()
	start(t, firstProgram, "first web", d.cfg).stop()

	renamed := launch(t, secondProgram, "renamed", d.with(format13.Renamed, "keyed"))
	if reply := renamed.exchange(service.Command{Op: "start"}); !strings.Contains(reply.Error, `subscribe.Name("plain.*")`) {
		t.Errorf("after the rename, the start has the result %q", reply.Error)
	}
	web := start(t, secondProgram, "second web", d.cfg)
	web.do("publish", service.Event{Name: "order"})
	web.awaitRowOfShip()
	worker := start(t, secondProgram, "second worker", with)
	wantOneEffectEach(t, []service.Event{{Name: "order"}, {Name: format7.Ship + " order"}}, d.drain(2))
	worker.stop()
	web.stop()
}

// testStoredRemoval has one version remove a subscription whose topic another one also takes. The other version
// stores no more rows for it, and still receives that topic.
func testStoredRemoval(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	with := d.cfg
	with.ShipTopic = "plain.event"
	start(t, firstProgram, "first", with).stop()
	launch(t, firstProgram, "operator", d.cfg).send(service.Command{Op: "unsubscribe", Args: []string{"plain", format7.Ship}})

	second := start(t, secondProgram, "second", d.cfg)
	events := []service.Event{{Name: "order"}}
	second.do("publish", events...)
	wantOneEffectEach(t, events, d.drain(len(events)))
	if slices.ContainsFunc(second.do("list").Rows, func(m *operator.Message) bool { return m.Subscriber == format7.Ship }) {
		t.Error("the removed subscription has got a row")
	}
	second.stop()
}
