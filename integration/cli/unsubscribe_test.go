package cli

import (
	"slices"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestSubscriptionWithoutAnInstanceIsRemoved(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"sqlite", "postgres", "mariadb", "mongodb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			var handled harness.Journal
			s := startService(t, kind, newQueue(), harness.Subscribe("placed", handled.Handle, subscribe.Name("charge")))
			opts := s.bus.Options()
			opts.Registry = &subscribe.Registry{}
			opts.Subscriptions = append(slices.Clip(opts.Subscriptions), harness.Subscribe("placed", handled.Handle, subscribe.Name("mail")))
			worker, err := cap.New(opts)
			harness.Must(t, err)
			harness.Must(t, worker.Start(t.Context()))
			s.run(cli.ExitProblems, "unsubscribe g mail --yes").has("an instance has this subscription")
			harness.Stop(t, worker)

			s.publish("placed", "1")
			handled.Wait(t, 1) // the row for mail waits, so the service does not become idle
			s.run(0, "stats --subscriptions").has("g mail 1 0", "gocap unsubscribe g mail")
			s.run(cli.ExitNotFound, "unsubscribe g male --yes").has(`"mail"`)
			s.run(cli.ExitNotConfirmed, "unsubscribe g mail").has("This will give up 1 message.")
			s.run(0, "unsubscribe g mail --dry-run").has("Would remove subscription mail of group g, and give up 1 message.")
			s.run(0, "unsubscribe g mail --yes").has("Removed subscription mail of group g, and gave up 1 message.")
			if absent := decode[operator.Stats](s.run(0, "stats --json")).Absent; len(absent) > 0 {
				t.Errorf("absent are %+v", absent)
			}
			s.run(0, "audit mail").has("remove-subscription")
			s.run(cli.ExitProblems, "retry --all --yes").has("its subscription was removed")
		})
	}
}

func TestGroupThatHasMovedIsRemovedWithoutItsQueue(t *testing.T) {
	t.Parallel()
	var handled harness.Journal
	s := startService(t, "sqlite", newQueue(), harness.Subscribe("placed", handled.Handle))
	opts := s.bus.Options()
	opts.Registry = &subscribe.Registry{}
	opts.Subscriptions = []subscribe.Subscription{harness.Subscribe("paid", handled.Handle, subscribe.Group("moved"))}
	worker, err := cap.New(opts)
	harness.Must(t, err)
	harness.Must(t, worker.Start(t.Context()))
	harness.Stop(t, worker)

	s.run(0, "doctor").has("--keep-queue if another service has taken it over")
	if left := decode[operator.Removal](s.run(0, "unsubscribe moved paid --dry-run --json")); len(left.Queues)+len(left.Unbound) == 0 {
		t.Errorf("without the flag: %+v", left.Removed)
	}
	if left := decode[operator.Removal](s.run(0, "unsubscribe moved paid --keep-queue --yes --json")); len(left.Queues)+len(left.Unbound) > 0 {
		t.Errorf("with the flag: %+v", left.Removed)
	}
}
