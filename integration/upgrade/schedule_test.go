package upgrade

import (
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testwait"
	"github.com/capbus/gocap/operator"
)

// testTimersAndSchedules lets a release that knows neither handle an occurrence, and own and send the rows of timers.
func testTimersAndSchedules(t *testing.T, d *deployment, oldProgram, _ string) {
	t.Helper()
	ctx, queue := t.Context(), service.Format1{}.OpenTransport(d.cfg.Broker)
	t.Cleanup(func() { must(t, queue.Close()) })
	faulty := d.cfg
	faulty.Faulty = true
	old := start(t, oldProgram, "old", faulty)
	current := harness.StartBus(t, harness.OpenAnyStore(t, d.cfg.Database, d.cfg.DSN, 4), queue, func(o *cap.Options) {
		o.Timers, o.FallbackWindow = true, harness.Never
		o.Schedules = []cap.Schedule{{Name: "rare", Every: 36500 * day, Topic: "plain.event", Payload: service.Event{Name: "occurrence"}}}
	})
	set := func(timer, event string, delay time.Duration) {
		must(t, current.Publish(ctx, cap.NoTx, "plain.event", service.Event{Name: event},
			cap.WithHeader("name", event), cap.WithTimer(timer), cap.WithDelay(delay)))
	}
	set("a", "replaced", day)
	set("b", "cancelled", day)
	testwait.Eventually(t, "a run is requested", func() bool {
		_, err := d.operator.RunSchedule(ctx, operator.ScheduleID{Name: "rare"})
		return err == nil
	})
	testwait.Eventually(t, "the release handles the occurrence", func() bool { return d.effects() == 1 })
	harness.Stop(t, current)

	// The retry is due in the future, but the message may have been sent, so it must not be replaced.
	set("a", "outbox-retrying", time.Millisecond)
	testwait.Eventually(t, "the release retries the timer", func() bool {
		return find(old.do("list").Rows, "published", "outbox-retrying").State == operator.Retrying
	})
	set("a", "moved", time.Millisecond)
	testwait.Eventually(t, "the release sends the timer", func() bool { return d.effects() == 2 })
	for timer, want := range map[string]bool{"a": false, "b": true} {
		if cancelled, err := current.CancelTimer(ctx, cap.NoTx, timer); err != nil || cancelled != want {
			t.Errorf("cancel %s: %t, %v", timer, cancelled, err)
		}
	}
	old.stop()
	old = start(t, oldProgram, "old", d.cfg)
	wantOneEffectEach(t, []service.Event{{Name: "occurrence"}, {Name: "moved"}, {Name: "outbox-retrying"}}, d.drain(3))
	old.stop()
}
