package upgrade

import (
	"errors"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format7"
	"github.com/capbus/gocap/internal/testwait"
	"github.com/capbus/gocap/operator"
)

// testSubscriptionPause pauses a subscription during a rollout from a release that ignores such pauses, and rolls back.
func testSubscriptionPause(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.ShipTopic = "plain.event"
	ship := operator.SubscriptionID{Group: "plain", Subscriber: format7.Ship}
	old := start(t, oldProgram, "old", d.cfg)
	if _, err := d.operator.PauseSubscription(t.Context(), ship, operator.PauseOptions{}); !errors.Is(err, operator.ErrOlderInstance) {
		t.Fatalf("a pause beside the release: %v", err)
	}
	_, err := d.operator.PauseSubscription(t.Context(), ship, operator.PauseOptions{Force: true})
	must(t, err)
	current := start(t, newProgram, "new", d.cfg)
	current.do("publish", service.Event{Name: "beside"})
	d.drain(2)

	old.stop()
	current.do("publish", service.Event{Name: "paused"})
	testwait.Eventually(t, "the other subscription goes on", func() bool { return d.effects() >= 3 })

	// The release neither pauses the whole group nor leaves the backlog behind.
	old = start(t, oldProgram, "rolled back", d.cfg)
	shipped := []service.Event{{Name: format7.Ship + " beside"}, {Name: format7.Ship + " paused"}}
	wantOneEffectEach(t, append(shipped, service.Event{Name: "beside"}, service.Event{Name: "paused"}), d.drain(4))
	for _, e := range shipped {
		if d.effectsWhere(map[string]any{"name": e.Name, "instance": current.name}) > 0 {
			t.Errorf("the paused instance has handled %q", e.Name)
		}
	}
	current.stop()
	old.stop()
}
