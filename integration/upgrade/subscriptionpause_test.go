package upgrade

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format7"
	"github.com/capbus/gocap/integration/upgrade/service/format9"
	"github.com/capbus/gocap/internal/testkit/testwait"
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

// testStoredSubscriptionPause has one version store a subscription's activity and pause, and the other read, obey and end it.
func testStoredSubscriptionPause(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	d.cfg.ShipTopic = "plain.event"
	first := start(t, firstProgram, "first", d.cfg)
	first.do("publish", service.Event{Name: "before"})
	d.drain(2)
	first.do("pause ship")
	first.stop()

	second := start(t, secondProgram, "second", d.cfg)
	var state format9.ShipState
	must(t, json.Unmarshal(second.do("ship state").State, &state))
	if len(state.Pauses) != 1 || state.Pauses[0].Subscriber != format7.Ship || state.Pauses[0].Reason != "upgrade" {
		t.Errorf("the stored pauses: %+v", state.Pauses)
	}
	if a := state.Activity; a.Arrived != 1 || a.Succeeded != 1 || a.Calls != 1 {
		t.Errorf("the stored activity: %+v, want one message", a)
	}
	second.do("publish", service.Event{Name: "paused"})
	testwait.Eventually(t, "the other subscription goes on", func() bool { return d.effects() >= 3 })
	second.stop()
	if n := d.effects(); n != 3 {
		t.Errorf("%d effects during the pause, want 3", n)
	}

	second = launch(t, secondProgram, "resumed", d.cfg)
	second.do("resume ship")
	second.do("start")
	want := []service.Event{{Name: "before"}, {Name: "paused"}, {Name: format7.Ship + " before"}, {Name: format7.Ship + " paused"}}
	wantOneEffectEach(t, want, d.drain(4))
	second.stop()
}
