package upgrade

import (
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

// testChangedWorkers changes a subscription's workers during a rollout from a release that ignores that, and rolls back.
func testChangedWorkers(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	id := operator.SubscriptionID{Group: "plain", Subscriber: "plain.*"}
	wantInstances := func(applied, older int) {
		t.Helper()
		testwait.Eventually(t, "the instances report their workers", func() bool {
			stats, err := d.operator.Stats(t.Context())
			must(t, err)
			w := stats.Workers(id)
			return w.Change != nil && w.Declared == 3 && w.Applied == applied && w.Older == older && w.Instances == applied+older
		})
	}
	old := start(t, oldProgram, "old", d.cfg)
	_, err := d.operator.SetWorkers(t.Context(), id, 16, operator.WorkersOptions{})
	must(t, err)
	current := start(t, newProgram, "new", d.cfg)
	wantInstances(1, 1)
	events := []service.Event{{Name: "beside"}, {Name: "upgraded"}, {Name: "rolled back"}}
	old.do("publish", events[0])
	d.drain(1)

	old.stop()
	wantInstances(1, 0)
	current.do("publish", events[1])
	d.drain(2)

	old = start(t, oldProgram, "rolled back", d.cfg)
	current.stop()
	wantInstances(0, 1)
	old.do("publish", events[2])
	wantOneEffectEach(t, events, d.drain(3))
	old.stop()
}
