package upgrade

import (
	"slices"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format7"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
)

// testRemovedTopic has one version set aside a message whose topic a rollback has removed from its subscription.
// The other version has that topic again, and handles the message.
func testRemovedTopic(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	with, without := d.cfg, d.cfg
	with.ShipTopic = "plain.event"
	without.ShipTopic = "plain.other"
	rolledBack := start(t, firstProgram, "rolled back", with)
	first := start(t, firstProgram, "first", without)
	rolledBack.kill() // its report outlives it, so the topic stays for now
	awaitRowOf := func(subscriber string) {
		testwait.Eventually(t, "a row waits for "+subscriber, func() bool {
			return slices.ContainsFunc(first.do("list").Rows, func(m *operator.Message) bool {
				return m.Subscriber == subscriber && m.State == operator.Scheduled
			})
		})
	}
	first.do("publish", service.Event{Name: "order"})
	awaitRowOf(format7.Ship)
	first.stop()

	// The row is set aside, at the latest after a minute, by an instance that no longer knows of one with the topic.
	must(t, d.db.Exec("UPDATE cap_received SET added_at = added_at - interval '2 minutes'").Error)
	must(t, d.db.Exec("DELETE FROM cap_bus_metadata").Error)
	first = start(t, firstProgram, "first, restarted", without)
	awaitRowOf("gocap-removed-topic:" + format7.Ship)
	first.stop()

	second := start(t, secondProgram, "second", with)
	wantOneEffectEach(t, []service.Event{{Name: "order"}, {Name: format7.Ship + " order"}}, d.drain(2))
	second.stop()
}
