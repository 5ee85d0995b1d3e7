package upgrade

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/schedule"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/transport"
)

// testTimersAndSchedules lets a release that uses neither handle an occurrence, and own and send the rows of timers.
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

// testStoredTimers has one version replace, cancel and send the timers that the other has set.
func testStoredTimers(t *testing.T, d *deployment, writerProgram, readerProgram string) {
	t.Helper()
	d.cfg.Timers, d.cfg.TenantHeader = true, "org"
	set := func(in *instance, tenant, timer, event string, delay time.Duration) {
		in.send(service.Command{Op: "set timer", Args: []string{tenant, timer}, Events: []service.Event{{Name: event, Delay: delay}}})
	}
	writer := launch(t, writerProgram, "writer", d.cfg)
	set(writer, "", "a", "replaced", day)
	set(writer, "acme", "a", "cancelled", day)
	set(writer, "acme", "b", "due", time.Millisecond)
	reader := start(t, readerProgram, "reader", d.cfg)
	set(reader, "", "a", "moved", time.Millisecond)
	reader.send(service.Command{Op: "cancel timer", Args: []string{"acme", "a"}})
	wantOneEffectEach(t, []service.Event{{Name: "due"}, {Name: "moved"}}, d.drain(2))
	reader.stop()
}

// testScheduleGaps has the working tree publish the occurrences that the release has skipped after
// so many downtimes that it has archived most of them.
func testScheduleGaps(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	const downtimes = 18
	cfg := d.with() // without subscriptions, a restart is quick
	cfg.Scheduled, cfg.Lease = true, testwait.Timeout
	state := func(in *instance) (s schedule.State) {
		must(t, json.Unmarshal(in.do("schedule").State, &s))
		return s
	}
	handler, old := start(t, oldProgram, "old handler", d.cfg), start(t, oldProgram, "old", cfg)
	testwait.Eventually(t, "the schedule is stored", func() bool { return !state(old).Next.IsZero() })
	old.do("stop")
	first := state(old).Next
	setClock := func(in *instance, days int) { // to noon, so that the real time that passes makes nothing due
		in.do("set clock", service.Event{Delay: time.Until(first.Add(time.Duration(days)*day - day/2))})
	}
	for i := 1; i <= downtimes; i++ {
		setClock(old, 2*i)
		old.do("start")
		testwait.Eventually(t, "the last missed occurrence is published", func() bool { return state(old).Next.Equal(first.Add(time.Duration(2*i) * day)) })
		old.do("stop")
	}
	if s := state(old); len(s.Gaps) == 0 || s.Archive.Page == "" {
		t.Fatalf("the release has stored %+v", s)
	}
	handler.stop()

	setClock(old, 0) // the next instance seems to have been running all along, so it owes every gap
	stored := old.do("schedule").State
	handler = start(t, newProgram, "new handler", d.cfg)
	current := launch(t, newProgram, "new", cfg)
	wantReply(t, "schedule", stored, current)
	current.do("start")
	testwait.Eventually(t, "the gaps are owed", func() bool { return state(current).Gaps[0].Owed })
	setClock(current, 2*downtimes) // no occurrence is published before its time
	d.drain(2 * downtimes)
	sent, err := d.operator.List(t.Context(), operator.Filter{Box: operator.Published}, operator.Page{Content: true, Limit: 100})
	must(t, err)
	published := map[string]int{}
	for _, m := range sent.Messages {
		published[m.Headers[transport.HeaderScheduledTime]]++
	}
	for i := range 2 * downtimes {
		if at := first.Add(time.Duration(i) * day).UTC().Format(time.RFC3339); published[at] != 1 {
			t.Errorf("the occurrence at %s was published %d times", at, published[at])
		}
	}
	for _, in := range d.readers(current, old) {
		if s := state(in); len(s.Definitions) != 1 {
			t.Errorf("the versions have different digests of one definition: %+v", s.Definitions)
		}
	}
	current.stop()
	handler.stop()
}
