package cli

import (
	"context"
	"testing"
	"time"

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

func TestSiblingsAreNeitherOverdueNorUnexplained(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"sqlite", "postgres", "mariadb", "mongodb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			snooze := func(context.Context, string) error { return subscribe.Snooze(time.Hour) }
			s := startService(t, kind, newQueue(), harness.Subscribe("placed", snooze), harness.Subscribe("cancelled", snooze))
			s.publish("placed", "1", cap.WithKey("k"))
			s.publish("cancelled", "2", cap.WithKey("k"))
			s.waitFor("keys", "k g placed 1")
			time.Sleep(1100 * time.Millisecond) // a shorter wait is not checked for a sibling
			if g := decode[operator.Stats](s.run(0, "stats --json")).Groups[0]; g.Overdue != 0 {
				t.Errorf("the group is %+v", g)
			}
			waiting := decode[[]operator.Message](s.run(0, "list --subscriber cancelled --json"))[0]
			s.run(0, "show "+waiting.ID).has("has not finished in subscription placed")
			s.run(0, "pause g --subscriber placed --reason outage").has("an earlier message with its key: cancelled")
		})
	}
}
