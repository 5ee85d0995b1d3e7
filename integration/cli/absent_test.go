package cli

import (
	"slices"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/subscribe"
)

func TestDoctorNamesABacklogWithoutAnInstanceUntilItIsGivenUp(t *testing.T) {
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
			harness.Stop(t, worker)
			s.publish("placed", "1")
			handled.Wait(t, 1)

			s.run(0, "doctor").has("nothing is stuck")
			s.run(cli.ExitProblems, "doctor --stuck-after 1us").has("subscription mail of group g has no instance", "Start an instance that has it", "gocap unsubscribe g mail")
			s.run(0, "unsubscribe g mail --yes")
			s.run(0, "doctor").has("nothing is stuck, paused or failed")
		})
	}
}
