//go:build !capnofx

package cap_test

import (
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/fx"
	"go.uber.org/fx/fxtest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
)

func TestSchedulesWithFx(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var j *testrig.Journal
		provided := func() cap.Schedule {
			return cap.Schedule{Name: "b", Cron: "2 0 * * *", Topic: "t", Payload: "provided"}
		}
		app := fxtest.New(t, fx.NopLogger, adapters(), options(), fx.Provide(cap.Module), fx.Populate(&j),
			fx.Module("reports", cap.Schedules(cap.Schedule{Name: "a", Cron: "1 0 * * *", Topic: "t", Payload: "declared"})),
			fx.Provide(fx.Annotate(provided, fx.ResultTags(`group:"cap.schedules"`))),
			cap.Handlers(func(j *testrig.Journal) subscribe.Subscription { return subscribe.To("t", j.Handler) }),
		).RequireStart()
		defer app.RequireStop()
		testrig.Elapse(3 * time.Minute)
		j.Is(t, "declared", "provided")
	})
}
