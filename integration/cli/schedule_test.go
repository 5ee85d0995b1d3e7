package cli

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
)

// century is an interval that is next due in 2069, so no occurrence falls into a test.
const century = 100 * 365 * 24 * time.Hour

// startScheduler starts another bus on the service's database. While failing is set, it cannot publish a schedule.
func (s service) startScheduler(version string, handled *harness.Journal, schedules ...cap.Schedule) (bus *cap.Bus, failing *atomic.Bool) {
	s.t.Helper()
	failing = &atomic.Bool{}
	store := faultstore.Wrap(s.store, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
		if c.Method == "SaveSchedule" && failing.Load() {
			return errors.New("the disk is full")
		}
		return nil
	}})
	return harness.StartBus(s.t, store, newQueue(), func(o *cap.Options) {
		o.Version, o.Schedules, o.PollInterval, o.FallbackWindow = version, schedules, 100*time.Millisecond, harness.Never
	}, harness.WithSubscriptions(harness.Subscribe("report", func(context.Context, struct{}) error { handled.Add(version); return nil }))), failing
}

func TestSchedules(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) { //nolint:thelper // the test itself
		s := startService(t, kind, newQueue())
		s.run(0, "schedule list --json").has("[]")
		s.run(cli.ExitNotFound, "schedule run rare").has("unknown schedule")
		s.run(0, "doctor").has("ok privileges", "ok schedules none is overdue")

		var handled harness.Journal
		rare := cap.Schedule{Name: "rare", Every: century, Topic: "report"}
		bus, failing := s.startScheduler("v2", &handled, rare)
		s.waitFor("schedule list", "rare v2 every 876000h0m0s report 1 - 2069-12-07T00:00:00Z active")
		s.run(cli.ExitNotFound, "schedule resume rare").has("is not paused")
		s.run(0, "schedule pause rare --reason", "stock\x1btaking").has("Paused schedule rare.")
		s.run(0, "schedule pause rare").has("already paused")
		s.run(0, "stats").has("Schedule rare is paused")
		s.run(0, "schedule list").has("report 1 - - paused since", `by alice (stock\u001btaking)`)

		failing.Store(true)
		s.run(0, "schedule run rare").has("Requested a run")
		s.run(0, "schedule run rare").has("already requested")
		s.run(0, "schedule list").has("run requested, paused since")
		failing.Store(false)
		s.waitExactly(&handled, "v2")
		if result := decode[operator.Result](s.run(0, "schedule resume rare --json")); result.Done != 1 {
			t.Errorf("resume gives %+v", result)
		}
		listed := decode[[]operator.Schedule](s.run(0, "schedule list --json"))[0]
		s.run(0, "schedule list").has(listed.LastRun.UTC().Format(time.RFC3339) + " 2069-12-07T00:00:00Z active")
		s.run(0, "show", listed.LastMessageID).has("report")
		s.waitFor("schedule runs rare", "succeeded")
		s.run(0, "schedule runs rare").has(listed.LastMessageID)
		s.run(cli.ExitNotFound, "schedule runs other")
		s.run(0, "search rare").has("Found schedule rare")
		s.run(0, "audit").has("run-schedule", "pause-schedule", "resume-schedule", `schedule="rare" version="v2"`)

		harness.Stop(t, bus)
		s.run(0, "schedule list").has("report 0", "- ended")
		s.run(cli.ExitProblems, "schedule run rare").has("no running instance")
		s.startScheduler("v3", &handled, rare, cap.Schedule{Name: "nightly", Cron: "30 2 * * *", TimeZone: "Europe/Berlin", Topic: "report"})
		s.waitFor("schedule list", "nightly v3 30 2 * * * Europe/Berlin report 1")
		s.run(cli.ExitUsage, "schedule pause rare").has(`"v2" "v3"`)
		s.run(cli.ExitNotFound, "schedule pause rare --version v4")

		several := shell{t: t, dsn: "orders=" + s.dsn + "\nbilling=" + harness.SQLitePath(t)}
		several.run(cli.ExitUsage, "schedule list").has("--service with one of: orders, billing")
		several.run(0, "schedule pause rare --version v3 --service orders")
		several.run(0, "schedule list --service orders").has("- ended rare v3 every 876000h0m0s report 1 - - paused")
	})
}

func TestDoctorWarnsOfAnOverdueSchedule(t *testing.T) {
	t.Parallel()
	const doctor, overdue = "doctor --stuck-after 1s", "warning schedules schedule tick of version v2 has been due for"
	s := startService(t, "sqlite", newQueue())
	var handled harness.Journal
	bus, failing := s.startScheduler("v2", &handled, cap.Schedule{Name: "tick", Every: time.Second, Topic: "report"})
	s.waitFor("schedule list", "active")
	failing.Store(true)
	s.waitFor(doctor, overdue)
	s.try("doctor --stuck-after 1h").has("none is overdue")
	harness.Stop(t, bus)
	s.try(doctor).has("none is overdue")
}

func TestMigrateSchedules(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) { //nolint:thelper // the test itself
		const command = "migrate schedules"
		s := shell{t: t, dsn: harness.NewDSN(t, kind)}
		s.run(0, "migrate up")
		if kind == harness.MongoDB {
			s.run(cli.ExitUsage, command+" --sql").has("no SQL")
		} else {
			s.run(0, command+" --sql").has("CREATE TABLE", "cap_schedules")
		}
		bus := harness.NewBus(t, harness.OpenAnyStore(t, kind, s.dsn, 4), newQueue(), func(o *cap.Options) { o.Timers, o.SkipMigrations = true, true })
		if err := bus.Start(t.Context()); err == nil {
			t.Fatal("the bus starts without the table")
		}
		s.run(0, command)
		s.run(0, command)
		harness.Start(t, bus)
		s.run(0, "doctor").has("ok schema", "ok schedules")
		s.run(cli.ExitUsage, "migrate").has("give a subcommand")
	})
}
