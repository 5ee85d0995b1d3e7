package captest_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/subscribe"
)

type OrderPlaced struct{ ID, Cents int }

type OrderCharged struct{ ID, Cents int }

// charge is the code under test.
func charge(ctx context.Context, o OrderPlaced) error {
	return cap.Publish(ctx, nil, "order.charged", OrderCharged(o))
}

// In a test, t is the test's *testing.T.
func Example() {
	test := func(t testing.TB) { //nolint:thelper // it stands for a test
		bus := captest.New(t, subscribe.To("order.placed", charge))
		if err := bus.Publish(t.Context(), cap.NoTx, "order.placed", OrderPlaced{ID: 7, Cents: 990}); err != nil {
			t.Fatalf("publish: %v", err)
		}
		captest.Drain(t, bus)
		fmt.Println(captest.RequirePublished[OrderCharged](t, bus, "order.charged"))
	}
	inTest(test)
	// Output: {7 990}
}

func ExampleAdvance() {
	test := func(t testing.TB) { //nolint:thelper // it stands for a test
		bus := captest.New(t, subscribe.To("order.unpaid", func(_ context.Context, o OrderPlaced) error {
			fmt.Println("reminder for order", o.ID)
			return nil
		}))
		if err := bus.Publish(t.Context(), cap.NoTx, "order.unpaid", OrderPlaced{ID: 7}, cap.WithDelay(24*time.Hour)); err != nil {
			t.Fatalf("publish: %v", err)
		}
		captest.Advance(t, bus, 23*time.Hour)
		fmt.Println("23 hours have passed")
		captest.Advance(t, bus, time.Hour)
		captest.RequireHandled(t, bus)
	}
	inTest(test)
	// Output:
	// 23 hours have passed
	// reminder for order 7
}

func ExampleDisturb() {
	// This is the body of a test function.
	_ = func(t *testing.T) { //nolint:thelper // it stands for a test
		captest.Disturb(t, func(t *testing.T) { //nolint:thelper // it stands for a test
			bus := captest.New(t, subscribe.To("order.placed", charge))
			if err := bus.Publish(t.Context(), cap.NoTx, "order.placed", OrderPlaced{ID: 7, Cents: 990}); err != nil {
				t.Fatalf("publish: %v", err)
			}
			captest.RequireHandled(t, bus)
			// If charge published with cap.NoTx, the run that repeats it would find two messages.
			captest.RequirePublished[OrderCharged](t, bus, "order.charged")
		})
	}
}

// Write the file with GOCAP_CONTRACT=update go test, and check it in.
func ExampleContract() {
	// This is the body of a test function.
	_ = func(t *testing.T) { //nolint:thelper // it stands for a test
		bus := captest.New(t, subscribe.To("order.placed", charge))
		captest.Contract(t, bus, "asyncapi.json", cap.Outgoing{Topic: "order.charged", Msg: OrderCharged{}})
		captest.CheckContracts(t, "asyncapi.json", "../orders/asyncapi.json")
	}
}
