//go:build !capnofx

package cap_test

import (
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/fx"
	"go.uber.org/fx/fxtest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

func TestSchedulesWithFx(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var j *journal
		provided := func() cap.Schedule {
			return cap.Schedule{Name: "b", Cron: "2 0 * * *", Topic: "t", Payload: "provided"}
		}
		app := fxtest.New(t, fx.NopLogger, adapters(), options(), fx.Provide(cap.Module), fx.Populate(&j),
			fx.Module("reports", cap.Schedules(cap.Schedule{Name: "a", Cron: "1 0 * * *", Topic: "t", Payload: "declared"})),
			fx.Provide(fx.Annotate(provided, fx.ResultTags(`group:"cap.schedules"`))),
			cap.Handlers(func(j *journal) subscribe.Subscription { return subscribe.To("t", j.handler) }),
		).RequireStart()
		defer app.RequireStop()
		elapse(3 * time.Minute)
		j.is(t, "declared", "provided")
	})
}
