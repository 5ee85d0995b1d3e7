package cli

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
)

func TestControlOfUnfinishedMessages(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	var fixed atomic.Bool
	var billing harness.Journal
	s := startService(t, "sqlite", newQueue(), subscribe.To("order", func(ctx context.Context, order string) error {
		if order == "panic" {
			panic("bad \x1b[2J order")
		} else if !fixed.Load() {
			return subscribe.RetryAfter(time.Hour, errors.New("gateway down"))
		}
		return billing.Handle(ctx, order)
	}, subscribe.Group("billing"), subscribe.FailedRetryInterval(time.Hour)))
	first, second, third := s.publish("order", "1"), s.publish("order", "2"), s.publish("order", "secret")
	delayed := s.publish("order", "4", cap.WithDelay(time.Hour))
	s.waitFor("stats", "billing 0 0 3 0")

	s.run(cli.ExitProblems, "retry", first).has("gocap run-now " + first)
	s.run(cli.ExitProblems, "delete", first).has("gocap give-up "+first, "gocap erase "+first)
	s.run(cli.ExitProblems, "delete --box received --group billing", first).has("gocap give-up " + first + " --box received --group billing")
	s.run(0, "list --state retrying").has("LAST ERROR FAILED AT")
	s.run(0, "failures --state retrying").has("CAUSE LAST FAILED")

	s.run(cli.ExitNotConfirmed, "give-up", second).has("This will give up 1 message.")
	s.run(0, "give-up --yes", second).has("Gave up 1 message.")
	s.run(cli.ExitProblems, "give-up --yes", second)
	s.run(cli.ExitProblems, "run-now", second).has("gocap retry " + second)

	s.run(0, "erase --dry-run", third).has("Would erase 2 messages.")
	s.run(cli.ExitNotConfirmed, "erase", third)
	s.run(0, "erase --yes", third).has("Erased 2 messages.")
	if o := s.run(0, "show", third); o.contains("secret") || !o.contains("Note erased") {
		t.Errorf("an erased message is shown as:\n%s", o.stdout)
	}
	s.run(cli.ExitProblems, "retry", third).has("It was erased")

	fixed.Store(true)
	s.run(cli.ExitNotConfirmed, "run-now --all")
	s.run(0, "run-now --all --yes").has("Made due 1 retrying message.")
	billing.Wait(t, 1)
	s.run(0, "run-now", delayed).has("Made due 1 message.")
	s.waitExactly(&billing, "1", "4")
	s.waitFor("show "+first, "Last attempts")
	s.run(0, "show --json", first).has(`"last_attempts":[{"number":1`)
	s.waitFor("show "+s.publish("order", "panic"), "panic at")
}

func TestInstancesShowWhatIsRunning(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := startService(t, "sqlite", newQueue(), harness.Subscribe("order", func(context.Context, int) error { <-t.Context().Done(); return nil }))
	s.waitFor("instances", "s "+s.publish("order", 1)+" received order g")
}
