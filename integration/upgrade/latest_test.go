package upgrade

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

// latestFeatures adds LatestOnly and timers with a key, which no release has.
type latestFeatures struct{ service.Features }

func (f latestFeatures) Subscriptions(c service.Config, db service.Database) map[string][]subscribe.Subscription {
	groups := f.Features.Subscriptions(c, db)
	if c.LatestOnly {
		subscribe.LatestOnly()(&groups["keyed"][0])
	}
	return groups
}

func (f latestFeatures) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) error {
	if c.Op != "set keyed timer" {
		return f.Features.Execute(ctx, bus, c, reply)
	}
	e := c.Events[0]
	return bus.Publish(ctx, cap.NoTx, "keyed", e, cap.WithHeader("name", e.Name), cap.WithTimer(e.Key), cap.WithKey(e.Key), cap.WithDelay(e.Delay))
}

// replaced returns the names of the events that LatestOnly has skipped.
func (d *deployment) replaced() (names []string) {
	d.t.Helper()
	for page := (operator.Page{Content: true}); ; {
		l, err := d.operator.List(d.t.Context(), operator.Filter{Box: operator.Received}, page)
		must(d.t, err)
		for _, m := range l.Messages {
			if m.Replaced {
				names = append(names, m.Headers["name"])
			}
		}
		if page.After = l.Next; page.After == "" {
			return names
		}
	}
}

// testLatestOnlyRollout changes three keys while attempts fail, instances are killed, and only one version has the option.
func testLatestOnlyRollout(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.LatestOnly = true
	d.cfg.Flaky = true
	d.cfg.Slow = 5 * time.Millisecond
	keys := []string{"a", "b", "c"}
	var events []service.Event
	// change publishes until a count has grown, and leaves messages in flight for the next step.
	change := func(publisher *instance, what string, count func() int) {
		before := count()
		testwait.Eventually(t, what, func() bool {
			done := count() > before
			if !done && len(events)-d.effects()-len(d.replaced()) >= 30 {
				return false
			}
			from := len(events)
			for i := range 15 {
				events = append(events, service.Event{Name: fmt.Sprint("version-", len(events)), Key: keys[i%len(keys)]})
			}
			publisher.do("publish", events[from:]...)
			return done
		})
	}
	handles := func(in *instance) {
		change(in, in.name+" handles a message", func() int { return d.effectsWhere(map[string]any{"instance": in.name}) })
	}
	replaces := func(in *instance) {
		change(in, in.name+" skips a message", func() int { return len(d.replaced()) })
	}
	old := start(t, oldProgram, "old", d.cfg)
	handles(old)
	current := start(t, newProgram, "new", d.cfg)
	handles(old)
	old.kill()
	replaces(current)
	old = start(t, oldProgram, "old, restarted", d.cfg)
	replaces(current)
	current.kill()
	handles(old)
	current = start(t, newProgram, "new, restarted", d.cfg)
	old.stop()
	replaces(current)

	finished := func() int { return d.effects() + len(d.replaced()) }
	testwait.WhileProgressing(t, "all versions end", finished, func() bool { return finished() >= len(events) })
	effects, replaced := d.drain(0), d.replaced()
	for _, last := range events[len(events)-len(keys):] {
		if slices.Contains(replaced, last.Name) {
			t.Errorf("the last version of key %s was skipped", last.Key)
		}
	}
	wantOneEffectEach(t, slices.DeleteFunc(events, func(e service.Event) bool { return slices.Contains(replaced, e.Name) }), effects)
	current.stop()
}

// testLatestOnlyRollback has the release continue a key whose last message is failing in place of earlier ones, and
// send a timer with a key.
func testLatestOnlyRollback(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.LatestOnly = true
	d.cfg.Timers = true
	faulty := d.cfg
	faulty.Faulty = true
	events := []service.Event{{Name: "inbox-retrying", Key: "k"}, {Name: "inbox-panicking", Key: "k"}, {Name: "key-1", Key: "k"}}
	current := start(t, newProgram, "new", faulty)
	current.do("publish", events...)
	current.awaitReceived(events[2], operator.Retrying)
	current.do("stop")
	timer := service.Event{Name: "timer", Key: "k", Delay: time.Millisecond}
	current.do("set keyed timer", timer)

	old := start(t, oldProgram, "old", d.cfg)
	events = append(events, timer)
	wantOneEffectEach(t, events, d.drain(len(events)))
	if key := old.awaitReceived(timer, operator.Succeeded).Key; key != timer.Key {
		t.Errorf("the timer has arrived with the key %q", key)
	}
	old.stop()
}
