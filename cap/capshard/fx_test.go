//go:build !capnofx

package capshard_test

import (
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/fx"

	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/subscribe"
)

func TestModule(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		app := fx.New(fx.NopLogger, fx.Supply(s.cfg, fx.Annotated{Group: "cap.subscriptions", Target: subscribe.To("order", s.handle)}),
			fx.Provide(capshard.Module), fx.Populate(&s.Set))
		must(t, app.Start(t.Context()))
		s.publish("b", "1")
		s.want(5*time.Second, "b:1")
		must(t, app.Stop(t.Context()))
	})
}
