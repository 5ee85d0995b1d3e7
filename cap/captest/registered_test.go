package captest_test

import (
	"context"
	"strconv"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
)

func TestEachTestRegistersItsOwnHandlers(t *testing.T) {
	t.Parallel()
	for i := range 4 {
		t.Run(strconv.Itoa(i), func(t *testing.T) {
			t.Parallel()
			var handled []int
			bus := captest.New(t, captest.Registered(func() {
				cap.Subscribe("order.placed", func(_ context.Context, n int) error {
					handled = append(handled, n)
					return nil
				})
			})...)
			if err := bus.Publish(t.Context(), cap.NoTx, "order.placed", i); err != nil {
				t.Fatal(err)
			}
			captest.RequireHandled(t, bus)
			if len(handled) != 1 || handled[0] != i {
				t.Errorf("handled %v, want only %d", handled, i)
			}
		})
	}
}

func TestANestedRegisteredPanicsInsteadOfHanging(t *testing.T) {
	t.Parallel()
	subs := captest.Registered(func() {
		defer cap.Subscribe("order.placed", func(context.Context, int) error { return nil })
		defer func() {
			if recover() == nil {
				t.Error("the inner call did not panic")
			}
		}()
		captest.Registered(func() {})
	})
	if len(subs) != 1 {
		t.Errorf("got %d subscriptions, want the outer one", len(subs))
	}
}
