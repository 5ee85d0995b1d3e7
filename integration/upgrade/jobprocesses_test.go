package upgrade

import (
	"fmt"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// deployOnMemqueue gives each instance a queue of its own.
func deployOnMemqueue(database string) func(*testing.T) *deployment {
	return func(t *testing.T) *deployment {
		t.Helper()
		d := newService(t, database, harness.NewDSN(t, database))
		d.cfg.Broker = service.Broker{Kind: "memqueue"}
		d.inspect = func() brokerState { return brokerState{} }
		return d
	}
}

// testJobProcessesRollout replaces the workers, then the API by one that starts its bus, and rolls the workers back.
func testJobProcessesRollout(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	var events []service.Event
	publishAndWait := func(publishers ...*instance) {
		for _, in := range publishers {
			from := len(events)
			for _, key := range []string{"", "", "a", "a", "b"} {
				events = append(events, service.Event{Name: fmt.Sprint("event-", len(events)), Key: key})
			}
			in.do("publish", events[from:]...)
		}
		testwait.Eventually(t, "the jobs have run", func() bool { return d.effects() >= len(events) })
	}
	oldAPI := launch(t, oldProgram, "old API", d.with())
	api := launch(t, newProgram, "new API", d.with())
	old := start(t, oldProgram, "old worker", d.cfg)
	publishAndWait(oldAPI, api)

	current := start(t, newProgram, "new worker", d.cfg)
	api.do("start")
	publishAndWait(oldAPI, api, old, current)
	old.stop()

	partial := start(t, newProgram, "new worker without the keyed group", d.with("plain"))
	publishAndWait(oldAPI, api, partial)
	partial.stop()

	current.kill()
	old = start(t, oldProgram, "old worker, restarted", d.cfg)
	publishAndWait(oldAPI, api)
	wantOneEffectEach(t, events, d.drain(len(events)))
	api.stop()
	old.stop()
}

// testLocalQueue has one version pass on a job for which it has no handler, to a worker that the other has described.
func testLocalQueue(t *testing.T, d *deployment, workerProgram, otherProgram string) {
	t.Helper()
	worker := start(t, workerProgram, "worker", d.cfg)
	other := start(t, otherProgram, "worker without the keyed group", d.with("plain"))
	job := service.Event{Name: "job", Key: "k"}
	other.do("publish", job)
	wantOneEffectEach(t, []service.Event{job}, d.drain(1))
	other.stop()
	worker.stop()
}
