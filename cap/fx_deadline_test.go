//go:build !capnofx

package cap_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/fx"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
)

func TestStartLeavesTimeForOnStopHooks(t *testing.T) {
	t.Parallel()
	for silent, starts := range map[string]bool{"Declare": true, "Migrate": false, "Check": false, "Join": false} {
		t.Run(silent, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r, f := testrig.New(t, cap.Options{}).WithFaults(t, cap.Options{}, subscribe.To("t", testrig.NewJournal().Handler))
				f.Set(testrig.ErrSilent, silent)
				closed := false
				app := fx.New(fx.NopLogger, fx.Invoke(func(lc fx.Lifecycle) {
					lc.Append(fx.StopHook(func() { closed = true }))
					lc.Append(fx.StartStopHook(r.Start, r.Stop))
				}))
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				err := app.Start(ctx)
				if (err == nil) != starts || ctx.Err() != nil {
					t.Errorf("Start returned %v; its context: %v", err, ctx.Err())
				}
				if err == nil {
					testrig.MustDo(t, app.Stop(t.Context()))
				}
				if !closed {
					t.Error("the OnStop hook did not run")
				}
			})
		})
	}
}
