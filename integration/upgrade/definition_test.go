package upgrade

import (
	"fmt"
	"slices"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format7"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

// testAbsentSubscriptionRollout has a worker of the last release, which stores no definitions, stop beside an upgraded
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
		testwait.Eventually(t, "a row waits for the worker", func() bool {
			return slices.ContainsFunc(web.do("list").Rows, func(m *operator.Message) bool {
				return m.Subscriber == format7.Ship && m.State == operator.Scheduled
			})
		})
		worker := start(t, program, "worker of "+name, with)
		want = append(want, service.Event{Name: name}, service.Event{Name: format7.Ship + " " + name})
		wantOneEffectEach(t, want, d.drain(len(want)))
		worker.stop()
	}
	web.stop()
}
