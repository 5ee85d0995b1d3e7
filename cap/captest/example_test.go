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

// An ordinary test passes with both handlers. Disturb finds that a repeated attempt publishes twice with cap.NoTx.
func ExampleDisturb() {
	testOf := func(handler func(context.Context, OrderPlaced) error) func(*testing.T) {
		return func(t *testing.T) { //nolint:thelper // it stands for a test
			captest.Disturb(t, func(t *testing.T) { //nolint:thelper // it stands for a test
				bus := captest.New(t, subscribe.To("order.placed", handler))
				if err := bus.Publish(t.Context(), cap.NoTx, "order.placed", OrderPlaced{ID: 7, Cents: 990}); err != nil {
					t.Fatalf("publish: %v", err)
				}
				captest.RequireHandled(t, bus)
				captest.RequirePublished[OrderCharged](t, bus, "order.charged")
			})
		}
	}
	chargeWithNoTx := func(ctx context.Context, o OrderPlaced) error {
		return cap.Publish(ctx, cap.NoTx, "order.charged", OrderCharged(o))
	}
	fmt.Println("in the inbox transaction:", outcome("ExampleDisturb", testOf(charge)))
	fmt.Println("with NoTx:", outcome("ExampleDisturb", testOf(chargeWithNoTx)))
	// Output:
	// in the inbox transaction: PASS
	// with NoTx: FAIL
}

// Write the file with GOCAP_CONTRACT=update go test, and check it in. The test fails once a published field is renamed.
func ExampleContract() {
	testOf := func(published any) func(*testing.T) {
		return func(t *testing.T) { //nolint:thelper // it stands for a test
			bus := captest.New(t, subscribe.To("order.placed", charge))
			captest.Contract(t, bus, "testdata/asyncapi.json", cap.Outgoing{Topic: "order.charged", Msg: published})
			captest.CheckContracts(t, "testdata/asyncapi.json") // add the files of the other services
		}
	}
	type renamed struct{ ID, AmountCents int }
	fmt.Println("unchanged:", outcome("ExampleContract", testOf(OrderCharged{})))
	fmt.Println("renamed:", outcome("ExampleContract", testOf(renamed{})))
	// Output:
	// unchanged: PASS
	// renamed: FAIL
}
