package cli

import (
	"context"
	"errors"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

func TestWorkersAreChangedAndRestored(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"sqlite", "postgres", "mariadb", "mongodb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			handle := func(context.Context, string) error { return nil }
			s := startService(t, kind, newQueue(), harness.Subscribe("placed", handle, subscribe.Name("mail"), subscribe.Concurrency(2)),
				harness.Subscribe("placed", handle, subscribe.Name("charge"), subscribe.Concurrency(1)))
			for _, args := range []string{"", "0", "257", "many", "4 --restore", "--restore --for 1h", "4 --for 0", "4 --for -1h"} {
				s.run(cli.ExitUsage, "workers g --subscriber mail "+args)
			}
			s.run(cli.ExitUsage, "workers g 4").has("--subscriber")
			s.run(cli.ExitNotFound, "workers g 4 --subscriber male").has(`"mail"`)
			s.run(cli.ExitProblems, "workers g 4 --subscriber charge").has("one worker", "--force")
			s.run(0, "workers g 4 --subscriber charge --force")
			s.run(0, "workers g 256 --subscriber mail --for 3h --reason sale").has("256 workers in each instance for 3h")
			s.bus.Wake()
			s.waitFor("instances", "g placed false mail 256")
			s.run(0, "instances").has("g placed false charge 4")
			s.run(0, "stats --subscriptions").has("256 instead of 2 (on 1 of 1 instance)")
			s.try("doctor").has("256 instead of 2", "by alice (sale)", "gocap workers g --subscriber mail --restore")
			s.run(0, "workers g --subscriber mail --restore")
			s.run(cli.ExitNotFound, "workers g --subscriber mail --restore")
			s.run(0, "audit mail").has("set-workers", "restore-workers", "workers=256", "sale")
		})
	}
}

func TestStatsTellDueRetriesFromLaterOnes(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"sqlite", "postgres", "mariadb", "mongodb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			fail := func(context.Context, string) error { return errors.New("the partner is down") }
			s := startService(t, kind, newQueue(), harness.Subscribe("placed", fail, subscribe.FailedRetryCount(50),
				subscribe.RetryBackoff(func(int) time.Duration { return 2 * time.Hour })))
			first := s.publish("placed", "1")
			s.publish("placed", "2")
			s.publish("placed", "3")
			testwait.Eventually(t, "all messages wait for a retry", func() bool { return s.firstSubscription().NotDue == 3 })
			s.run(0, "pause g --subscriber placed")
			s.bus.Wake()
			s.waitFor("instances", "g placed true")
			s.run(0, "run-now", first)
			testwait.Eventually(t, "one retry is overdue", func() bool { return s.firstSubscription().Overdue > 0 })
			if f := s.firstSubscription(); f.Backlog.Count != 3 || f.NotDue != 2 || time.Until(f.NextRetry).Round(time.Hour) != 2*time.Hour {
				t.Errorf("%d of %s messages wait until %s", f.NotDue, f.Backlog, f.NextRetry)
			}
			s.run(0, "stats --subscriptions").has("NEXT RETRY")
		})
	}
}

func TestStatsCountSnoozedMessagesAsNotDue(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"sqlite", "postgres", "mariadb", "mongodb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			snooze := func(context.Context, string) error { return subscribe.Snooze(2 * time.Hour) }
			s := startService(t, kind, newQueue(), harness.Subscribe("placed", snooze))
			s.publish("placed", "1")
			s.publish("placed", "2")
			testwait.Eventually(t, "both messages are snoozed", func() bool { return s.firstSubscription().NotDue == 2 })
			s.run(0, "pause g --subscriber placed")
			s.bus.Wake()
			s.waitFor("instances", "g placed true")
			s.publish("placed", "3")
			testwait.Eventually(t, "the third message is stored", func() bool { return s.firstSubscription().Backlog.Count == 3 })
			if f := s.firstSubscription(); f.NotDue != 2 || !f.NextRetry.IsZero() {
				t.Errorf("%d of %s messages are not due, with a retry at %s; want 2 and no retry", f.NotDue, f.Backlog, f.NextRetry)
			}
		})
	}
}

// firstSubscription returns the first row of gocap stats --subscriptions.
func (s shell) firstSubscription() operator.SubscriptionStats {
	type stats struct{ Subscriptions []operator.SubscriptionStats }
	return decode[stats](s.run(0, "stats --subscriptions --json")).Subscriptions[0]
}

func TestTransactionalWorkersAreNotRaisedBeyondThePool(t *testing.T) {
	t.Parallel()
	s := shell{t: t, dsn: harness.NewDSN(t, "postgres")}
	handle := gormstore.Handle(func(context.Context, *gorm.DB, string) error { return nil })
	bus := harness.StartBus(t, harness.OpenStore(t, "postgres", s.dsn, 8), newQueue(),
		harness.WithSubscriptions(harness.Subscribe("placed", handle, subscribe.Name("charge"), subscribe.Concurrency(2))))
	s.run(0, "workers g 256 --subscriber charge").has("allow only 6 handlers")
	bus.Wake()
	s.waitFor("stats --subscriptions", "(on 1 of 1 instance), but only 6 can run")
	s.run(0, "instances").has("g placed false charge 6")
	harness.WantNote(t, bus, "only 6 run, because the pool")

	harness.Stop(t, bus)
	bus = harness.StartBus(t, harness.OpenStore(t, "postgres", s.dsn, 8), newQueue(), harness.WithSubscriptions(
		harness.Subscribe("placed", handle, subscribe.Name("charge"), subscribe.Concurrency(2)), harness.Subscribe("paid", handle)))
	harness.WantNote(t, bus, "only 5 run, because the pool")
}
