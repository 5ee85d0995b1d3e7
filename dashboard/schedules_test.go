package dashboard_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
)

// startScheduler starts another bus on the site's storage, and counts the messages of its schedule. The caller stops it.
func (s *site) startScheduler(version string, schedule cap.Schedule) (*cap.Bus, *atomic.Int64) {
	s.Helper()
	var runs atomic.Int64
	schedule.Topic = "report." + version
	bus, err := cap.New(cap.Options{
		Storage: s.store, Transport: s.bus.Options().Transport, Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
		Version: version, Schedules: []cap.Schedule{schedule}, PollInterval: time.Second,
		Subscriptions: []subscribe.Subscription{
			subscribe.To(schedule.Topic, func(context.Context, struct{}) error { runs.Add(1); return nil }, subscribe.Group("reports")),
		},
	})
	must(s.T, err)
	must(s.T, bus.Start(s.Context()))
	return bus, &runs
}

func TestAScheduleIsRunPausedAndResumed(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.get("schedules", "No schedules", `href="schedules" aria-current="page"`)
		bus, runs := s.startScheduler("v2", cap.Schedule{Name: "<b>night & day", Cron: "30 2 * * *", TimeZone: "Europe/Berlin"})
		defer func() { must(s.T, bus.Stop(s.Context())) }()
		// The time of a bubble starts at midnight on 1 January 2000.
		const next = `datetime="2000-01-01T01:30:00Z"`
		page := s.get("schedules", "&lt;b&gt;night &amp; day", "30 2 * * *", "Europe/Berlin", "<dd>report.v2</dd>", "<dd>v2</dd>", "<dd>1</dd>", "badge active", next)
		s.wantNone(page, "message?", "resume-schedule")
		run, pause := s.confirmedRun(page), s.find(page, "apply?action=pause-schedule")
		for _, change := range []string{run, pause, strings.Replace(pause, "pause", "resume", 1)} {
			s.wantReadOnly("schedules", change)
			s.wantStatus(s.do("ops", "GET", change), http.StatusMethodNotAllowed, "GET")
			s.wantStatus(s.do("ops", "POST", change, "Sec-Fetch-Site", "cross-site"), http.StatusForbidden, "another site")
		}
		s.get("audit", "No changes yet")

		page = s.open("POST", pause+"&reason=<i>stocktaking", "badge paused", "paused by ops (dashboard). &lt;i&gt;stocktaking")
		s.wantNone(page, "badge active", next, "pause-schedule")
		page = s.open("POST", run, "badge paused")
		if runs.Load() != 1 {
			s.Errorf("it ran %d times, want 1", runs.Load())
		}
		s.get(s.find(page, "message?"), "report.v2")
		s.open("POST", s.find(page, "apply?action=resume-schedule"), "badge active", next)

		s.get("schedules?lang=zh", "下次执行", "生效中")
		s.get("audit?lang=zh", "立即执行定时计划", "暂停定时计划", "恢复定时计划")
		audit := s.get("audit", "run-schedule", "pause-schedule", "resume-schedule", "stocktaking")
		s.get(s.find(audit, "change?"), "badge finished", `class="button" href="schedules"`)
	})
}

func TestSchedulesOfSeveralVersions(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		hourly := cap.Schedule{Name: "sync", Every: time.Hour}
		old, _ := s.startScheduler("v2", hourly)
		bus, _ := s.startScheduler("v3", hourly)
		defer func() { must(s.T, bus.Stop(s.Context())) }()
		must(s.T, old.Stop(s.Context()))
		const run = "apply?action=run-schedule&name="
		page := s.get("schedules", "every 1 h<", "badge ended", "badge active")
		if got := s.confirmedRun(page); got != run+"sync&version=v3" {
			s.Errorf("the page offers %s", got)
		}
		s.wantStatus(s.do("ops", "POST", run+"sync&version=v2"), http.StatusConflict, "an ended schedule")
		s.wantStatus(s.do("ops", "POST", run+"sync"), http.StatusBadRequest, "no version")
		s.wantStatus(s.do("ops", "POST", run+"other"), http.StatusNotFound, "an unknown name")
	})
}

func TestSchedulesOfSeveralServices(t *testing.T) {
	t.Parallel()
	inServices(t, dashboard.Config{}, func(s *site, _ *atomic.Bool) {
		bus, runs := s.startScheduler("v2", cap.Schedule{Name: "sync", Cron: "@daily"})
		defer func() { must(s.T, bus.Stop(s.Context())) }()
		s.get("schedules?service=stock", "No schedules", `href="schedules?service=shop"`)
		run := s.confirmedRun(s.get("schedules?service=shop", "<small>UTC</small>"))
		s.wantStatus(s.do("ops", "POST", strings.Replace(run, "shop", "stock", 1)), http.StatusNotFound, "another service")
		s.wantStatus(s.do("ops", "POST", strings.Replace(run, "&service=shop", "", 1)), http.StatusBadRequest, "no service")
		s.get(s.find(s.open("POST", run), "message?"), "report.v2")
		if runs.Load() != 1 {
			s.Errorf("it ran %d times, want 1", runs.Load())
		}
	})
}

// confirmedRun follows "Run now" to its confirmation, and returns the target of that form.
func (s *site) confirmedRun(page string) string {
	s.Helper()
	s.wantNone(page, "apply?action=run-schedule")
	return s.find(s.get(s.find(page, "confirm?action=run-schedule"), "one extra message"), "apply?action=run-schedule")
}

func TestSchedulesShowTheirRunsAndAreFoundByName(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		var calls atomic.Int64
		bus, err := cap.New(cap.Options{
			Storage: s.store, Transport: s.bus.Options().Transport, Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
			Version: "v2", TopicNamePrefix: "eu", DefaultGroupName: "jobs", Timers: true, TenantHeader: "tenant", AllowUnroutable: true,
			Schedules: []cap.Schedule{
				{Name: "bill", Every: time.Minute, Topic: "bill", Headers: map[string]string{"tenant": "zeta"}},
				{Name: "remote", Every: time.Minute, Topic: "remote"},
			},
			Subscriptions: []subscribe.Subscription{subscribe.To("bill", func(context.Context, struct{}) error {
				if time.Sleep(7 * time.Second); calls.Add(1) > 1 {
					return subscribe.Reject(errors.New("no ledger"))
				}
				return nil
			})},
		})
		must(s.T, err)
		must(s.T, bus.Start(s.Context()))
		defer func() { must(s.T, bus.Stop(s.Context())) }()
		time.Sleep(90 * time.Second)
		s.get("schedules?name=eu.bill", "badge active", "badge succeeded", "<td>7")
		time.Sleep(time.Minute)
		page := s.get(s.find(s.get("search?q=bill"), "schedules?name="), "badge failing", "badge failed", "badge succeeded")
		s.wantNone(page, "badge active")
		s.get(s.find(page, "message?"), "no ledger")
		s.get("schedules?name=eu.remote", "database not in view")
		s.get("tenants", "zeta", "state=failed")

		must(s.T, bus.Publish(cap.ContextWithTenant(s.Context(), "acme"), cap.NoTx, "remind", 1, cap.WithTimer("cart-17"), cap.WithDelay(time.Hour)))
		must(s.T, bus.Publish(s.Context(), cap.NoTx, "sweep", 1, cap.WithTimer("cart-17"), cap.WithDelay(time.Hour)))
		s.wantNone(s.get("search?q=acme+cart-17", "eu.remind", "The timer has this name"), "eu.sweep")
		s.wantNone(s.get("search?q=cart-17", "eu.sweep"), "eu.remind")
		must(s.T, bus.Publish(cap.ContextWithTenant(s.Context(), "Zeta Ltd"), cap.NoTx, "renew", 1, cap.WithTimer("plan 3"), cap.WithDelay(time.Hour)))
		s.get("search?q=Zeta+Ltd+plan+3", "eu.renew")
	})
}

func TestWhenAScheduleIsFailing(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	inSite(t, func(s *site) {
		var calls atomic.Int64
		bus, err := cap.New(cap.Options{
			Storage: s.store, Transport: s.bus.Options().Transport, Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
			Version: "v2", DefaultGroupName: "jobs", SucceedMessageExpiredAfter: 5 * time.Minute,
			Schedules: []cap.Schedule{
				{Name: "repaired", Every: 20 * time.Minute, Topic: "repaired"},
				{Name: "late", Every: time.Minute, Topic: "late", Lifetime: time.Second},
			},
			Subscriptions: []subscribe.Subscription{
				subscribe.To("late", func(context.Context, struct{}) error { return subscribe.Snooze(time.Hour) }),
				subscribe.To("repaired", func(context.Context, struct{}) error {
					if calls.Add(1) == 1 {
						return subscribe.Reject(errors.New("no ledger"))
					}
					return nil
				}),
			},
		})
		must(s.T, err)
		must(s.T, bus.Start(s.Context()))
		defer func() { must(s.T, bus.Stop(s.Context())) }()
		time.Sleep(59*time.Minute + 30*time.Second) // the success has been deleted, and the older failure has not
		s.get("schedules?name=repaired", "badge active", "not in the inbox", "badge failed")
		s.get("schedules?name=late", "badge failing", "badge expired")
	})
}
