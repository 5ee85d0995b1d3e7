package cli

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/testspy"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

type (
	placedOrder  struct{ Cents int64 }
	renamedOrder struct{ AmountCents int64 }
	longerOrder  struct{ Cents, Tax int64 }
)

func ignore[T any](context.Context, T) error { return nil }

// TestContractsOfTwoServices follows a rename from the publisher's test to the command line.
//
//nolint:paralleltest // it sets an environment variable
func TestContractsOfTwoServices(t *testing.T) {
	shopFile := filepath.Join(t.TempDir(), "api", "shop.json")
	billingFile := filepath.Join(t.TempDir(), "billing.json")
	checkout := saga.Definition[placedOrder]{Name: "checkout", Steps: []saga.Step[placedOrder]{
		{Name: "pay", Action: saga.Call("pay", func(o placedOrder) placedOrder { return o }, func(*placedOrder, string) {})},
	}}
	shop := captest.NewWith(t, func(o *cap.Options) {
		o.TopicNamePrefix = "eu"
		o.Schedules = []cap.Schedule{{Name: "night", Every: 24 * time.Hour, Topic: "night"}}
	}, checkout.Coordinator())
	billing := captest.New(t,
		subscribe.ToBatch("eu.order.#", ignore[[]placedOrder]),
		subscribe.To("eu.night", ignore[struct{}], subscribe.OrderedWith("jobs")),
		subscribe.To("eu.nights", ignore[struct{}], subscribe.OrderedWith("jobs")),
		saga.ParticipantWithResult("eu.pay", func(context.Context, placedOrder) (string, error) { return "", nil }))
	keep := func(mode string, order any, failure string) {
		t.Helper()
		t.Setenv("GOCAP_CONTRACT", mode)
		spy := testspy.Run(t.Context(), t, func(tb testing.TB) {
			tb.Helper()
			captest.Contract(tb, billing, billingFile)
			captest.Contract(tb, shop, shopFile, cap.Outgoing{Topic: "order.placed", Msg: order})
		})
		if spy.Failed() != (failure != "") || !strings.Contains(spy.Text(), failure) {
			t.Fatalf("%q with %T: %q, want %q", mode, order, spy.Text(), failure)
		}
	}
	check := func(code, lines int, words string) {
		t.Helper()
		var out strings.Builder
		got := Run(t.Context(), []string{"contracts", shopFile, billingFile}, Env{Stdout: &out, Stderr: &out, Getenv: os.Getenv})
		spy := testspy.Run(t.Context(), t, func(tb testing.TB) {
			tb.Helper()
			captest.CheckContracts(tb, shopFile, billingFile)
		})
		if got != code || strings.Count(out.String(), "\n") != lines || !strings.Contains(out.String(), words) {
			t.Fatalf("exit code %d, want %d with %q:\n%s", got, code, words, &out)
		}
		if spy.Failed() != (code != 0) || !strings.Contains(spy.Text(), words) {
			t.Fatalf("CheckContracts: %s", spy.Text())
		}
	}
	keep("", placedOrder{}, "GOCAP_CONTRACT=update")
	keep("yes", placedOrder{}, "use update or accept")
	keep("update", placedOrder{}, "")
	keep("", placedOrder{7}, "")
	check(0, 1, `did you mean "eu.night"`)
	keep("", longerOrder{}, "no reader breaks")
	keep("update", renamedOrder{}, `field Cents of topic "eu.order.placed" was removed or renamed`)
	keep("accept", renamedOrder{}, "")
	check(ExitProblems, 3, `did you mean "AmountCents"`)

	if err := os.WriteFile(shopFile, []byte(`{"asyncapi":"3.0.0"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	keep("accept", placedOrder{}, "is not a contract")
	check(ExitFailure, 1, "is not a contract")
}
