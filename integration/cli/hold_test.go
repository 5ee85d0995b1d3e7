package cli

import (
	"context"
	"errors"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
)

func TestHeldKeyIsReportedUntilItIsGivenUp(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	var ledger harness.Journal
	s := startService(t, "sqlite", newQueue(), harness.Subscribe("entry", func(ctx context.Context, entry string) error {
		if entry == "bad" {
			return subscribe.Reject(errors.New("no such account"))
		}
		return ledger.Handle(ctx, entry)
	}, subscribe.Ordered(), subscribe.HoldOnFailure()))
	held, behind := s.publish("entry", "bad", cap.WithKey("k")), s.publish("entry", "2", cap.WithKey("k"))
	s.waitFor("list --state failed", "no such account")
	s.waitFor("show "+behind, "(received)")
	s.waitFor("stats", "HELD KEYS")
	const finding = "keys that wait behind a failed message: 1"
	s.run(cli.ExitProblems, "doctor").has(finding, "gocap give-up ID --group ")
	s.run(0, "show", held).has("Note held")
	s.run(cli.ExitProblems, "delete --yes", held).has("holds its key", "gocap give-up")
	s.run(cli.ExitProblems, "run-now", held).has("gocap retry " + held)
	if ledger.Len() > 0 {
		t.Fatal("the held message was passed")
	}
	s.run(0, "give-up --yes", held).has("Gave up 1 message.")
	s.waitExactly(&ledger, "2")
	s.run(0, "doctor").has("nothing is stuck, paused or failed")
}
