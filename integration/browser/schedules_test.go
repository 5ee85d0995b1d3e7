package browser

import (
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestAScheduleIsPausedAndResumed(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	bus := harness.StartBus(t, harness.NewStore(t, "sqlite"), memqueue.New(memqueue.Config{}), func(o *cap.Options) {
		o.Schedules = []cap.Schedule{
			{Name: "nightly-report", Cron: "30 2 * * *", TimeZone: "Europe/Berlin", Topic: "report.due"},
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
}
