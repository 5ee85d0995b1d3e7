package browser

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestAScheduleIsPausedAndResumed(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.Full(t)
	bus := harness.StartBus(t, harness.NewStore(t, "sqlite"), memqueue.New(memqueue.Config{}), func(o *cap.Options) {
		o.TenantHeader, o.Subscriptions = "tenant", []subscribe.Subscription{
			subscribe.To("report.due", func(context.Context, struct{}) error { return subscribe.Reject(errors.New("no ledger")) }, subscribe.Group("reports")),
		}
		o.Schedules = []cap.Schedule{
			{Name: "nightly-report", Cron: "30 2 29 2 *", TimeZone: "Europe/Berlin", Topic: "report.due", Headers: map[string]string{"tenant": "acme"}},
			{Name: "stock", Every: 15 * time.Minute, Topic: "stock.count"},
		}
	})
	base, _ := serve(t, dashboard.Config{Bus: bus})
	b := openBrowser(t, base)
	b.visit("")
	b.follow("nav a", "Schedules")
	b.MustElement("[name=reason]").MustInput("stocktaking")
	b.follow("main button", "Pause")
	b.see("main .notice", "stocktaking")
	b.inspect("schedules")
	b.follow("main button", "Resume")
	b.see("main section:first-of-type h2 .badge", "active")
	b.follow("main a", "Run now")
	b.inspect("run-schedule")
	b.follow("main button", "Confirm")
	b.see("main section:first-of-type h2 .badge", "failing")
	b.inspect("schedule-runs")
	b.wantOnPhone("Next run")
	b.wantOnPhone("Recent runs")
	b.visit("tenants")
	b.see("main td", "acme")
	b.inspect("tenants-failed")
	b.wantOnPhone("Oldest")
	b.follow("main td a", "acme")
	b.see("main td", "no ledger")
}

// wantOnPhone checks that a label is visible without scrolling sideways.
func (b *tab) wantOnPhone(label string) {
	b.t.Helper()
	b.MustSetViewport(390, 560, 1, false)
	const visible = `(label) => [...document.querySelectorAll("th, dt")].some(e => e.textContent == label && e.offsetWidth > 0) &&
		[...document.querySelectorAll(".scroll")].every(e => e.scrollWidth <= e.clientWidth)`
	if !b.MustEval(visible, label).Bool() {
		b.t.Errorf("%q is hidden or clipped on a phone", label)
	}
}
