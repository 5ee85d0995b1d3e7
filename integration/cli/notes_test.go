package cli

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
)

func TestDoctorShowsANoteOfSeveralInstancesOnce(t *testing.T) {
	t.Parallel()
	s := startService(t, "sqlite", newQueue())
	for range 2 {
		harness.StartBus(t, s.store, newQueue(), func(o *cap.Options) { o.Version, o.OptionalTopics = "v2", []string{"audit.>"} })
	}
	report := s.run(0, "doctor")
	if report.has("warning instances a topic pattern"); strings.Count(report.stdout, "OptionalTopics") != 1 {
		t.Errorf("the note is repeated:\n%s", report.stdout)
	}
}

func TestAnExpiredMessageIsListedAsSuch(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		s := startService(t, kind, newQueue())
		var handled harness.Journal
		bus, _ := s.startScheduler("v2", &handled)
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "report", struct{}{}, cap.WithDueAt(time.Now().Add(-time.Hour)), cap.WithLifetime(time.Minute)))
		s.waitFor("list --box received --state succeeded --json", `"expired":true`)
	})
}

func TestDoctorReportsAScheduleWhoseRunsExpire(t *testing.T) {
	t.Parallel()
	s := startService(t, "sqlite", newQueue())
	harness.StartBus(t, s.store, newQueue(), func(o *cap.Options) {
		o.Version, o.Schedules = "v2", []cap.Schedule{{Name: "rare", Cron: "30 2 29 2 *", Topic: "report", Lifetime: time.Second}}
	}, harness.WithSubscriptions(harness.Subscribe("report", func(context.Context, struct{}) error { return errors.New("no ledger") })))
	s.waitFor("schedule list", "active")
	s.run(0, "schedule run rare")
	s.waitFor("schedule runs rare", "expired")
	s.run(0, "schedule list").has("failing")
	s.run(0, "doctor").has("warning schedules schedule rare of version v2 is failing", "gocap schedule runs rare")
}
