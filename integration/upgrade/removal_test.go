package upgrade

import (
	"slices"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format7"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// testRemovalRollout has the working tree remove a subscription beside an instance of the release, which must not
// unbind its topic. That instance stores the topic's messages, and an upgraded one deletes them. When the
// subscription returns in the release, the upgraded instance keeps them again.
func testRemovalRollout(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	const topic = "keyed"
	without := d.with("plain")
	with := without
	with.ShipTopic = topic
	start(t, oldProgram, "old worker", with).stop()
	old := start(t, oldProgram, "old", without)
	_, err := d.operator.RemoveSubscription(t.Context(), operator.SubscriptionID{Group: "plain", Subscriber: format7.Ship}, operator.RemoveOptions{})
	must(t, err)
	groups, err := groupdef.All(t.Context(), d.metadata.(storage.Storage))
	must(t, err)
	if slices.ContainsFunc(groups, func(g *groupdef.Group) bool { return len(g.Unneeded) > 0 }) {
		t.Error("the release would unbind the topic")
	}
	hasRow := func() bool {
		l, err := d.operator.List(t.Context(), operator.Filter{Box: operator.Received, Topic: topic}, operator.Page{})
		must(t, err)
		return len(l.Messages) > 0
	}
	old.do("publish", service.Event{Name: "dropped", Key: "k"})
	testwait.Eventually(t, "the release has stored the message", hasRow)
	upgraded := start(t, newProgram, "upgraded", without)
	testwait.Eventually(t, "the message is deleted", func() bool { return !hasRow() })
	old.stop()

	start(t, oldProgram, "returned worker", with).stop()
	upgraded.do("publish", service.Event{Name: "kept", Key: "k"})
	testwait.Eventually(t, "the upgraded instance has stored the message", hasRow)
	worker := start(t, oldProgram, "returned worker, restarted", with)
	wantOneEffectEach(t, []service.Event{{Name: format7.Ship + " kept"}}, d.drain(1))
	worker.stop()
	upgraded.stop()
}
