package cli

import (
	"context"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestOneSubscriptionIsPausedAndResumed(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"sqlite", "postgres", "mariadb", "mongodb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			var handled harness.Journal
			handler := func(effect string) func(context.Context, string) error {
				return func(context.Context, string) error {
					handled.Add(effect)
					return nil
				}
			}
			mail := subscribe.OrderedWith("mail")
			s := startService(t, kind, newQueue(), harness.Subscribe("placed", handler("mailed"), mail), harness.Subscribe("shipped", handler("mailed"), mail),
				harness.Subscribe("placed", handler("charged"), subscribe.Name("charge")))
			s.run(cli.ExitNotFound, "pause g --subscriber male").has(`"mail"`)
			s.run(cli.ExitUsage, "pause g --subscriber", "")
			s.run(0, "pause g --subscriber mail --reason bounces").has("pause together: placed, shipped")
			s.bus.Wake()
			s.waitFor("instances", "g shipped true")
			s.publish("placed", "1", cap.WithKey("k"))
			s.waitFor("list --subscriber charge", "succeeded")
			handled.Exactly(t, []string{"charged"})
			if g := decode[operator.Stats](s.run(0, "stats --json")).Groups[0]; g.Scheduled.Count != 1 || g.Overdue != 0 {
				t.Errorf("the group is %+v", g)
			}
			s.run(0, "stats --subscriptions").has("TIME TO DRAIN", "g charge 0 0", "g mail 1 0")
			s.try("doctor").has("gocap resume g --subscriber mail", "by alice (bounces)")
			s.run(cli.ExitNotFound, "resume g")
			s.run(0, "resume g --subscriber mail")
			s.bus.Wake()
			s.waitExactly(&handled, "charged", "mailed")
			s.run(cli.ExitNotFound, "resume g --subscriber mail")
			s.run(0, "audit mail").has("pause-subscription", "resume-subscription", "bounces")
		})
	}
}
