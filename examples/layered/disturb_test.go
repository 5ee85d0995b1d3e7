//go:build !capnofx

package main

import (
	"slices"
	"testing"

	"go.uber.org/fx"
	"go.uber.org/fx/fxtest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/examples/layered/bank"
	"github.com/capbus/gocap/subscribe"
)

// TestTransfersUnderDisturbances runs the program's own wiring, and so its cap.Handlers.
func TestTransfersUnderDisturbances(t *testing.T) {
	t.Parallel()
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		var bus *cap.Bus
		var accounts *bank.Accounts
		app := fxtest.New(t, service(":memory:"), fx.NopLogger, fx.Populate(&bus, &accounts), fx.Decorate(func(o cap.Options) cap.Options {
			o.Registry = &subscribe.Registry{} // only one bus at a time can use the default one
			return captest.Disturbable(t, o)
		}))
		defer app.RequireStart().RequireStop()

		for _, cents := range []int64{100, 20} {
			if err := bus.Publish(t.Context(), cap.NoTx, "transfer.requested", bank.Transfer{Payer: "checking", Payee: "savings", Cents: cents}); err != nil {
				t.Fatal(err)
			}
		}
		captest.RequireHandled(t, bus)

		got, err := accounts.All(t.Context())
		if !slices.Equal(got, []bank.Account{{ID: "checking", Cents: 9880}, {ID: "savings", Cents: 120}}) {
			t.Errorf("balances: %v, %v", got, err)
		}
		if events := captest.Published[bank.Transfer](t, bus, "transfer.made"); len(events) != 2 {
			t.Errorf("events: %v", events)
		}
	})
}
