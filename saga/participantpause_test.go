package saga_test

import (
	"testing"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
)

func TestPauseOfAParticipantMustBeShorterThanTheTimeout(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		length         time.Duration
		coordinatorToo bool
		completes      bool
	}{
		"short":                        {length: 10 * time.Second, completes: true},
		"long":                         {length: 6 * time.Minute},
		"long, with the coordinator's": {length: 6 * time.Minute, coordinatorToo: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inWorld(t, abc(), func(w *world) {
				coordinator := w.operator(w.coordinator)
				participant := w.operator(w.other)
				if c.coordinatorToo {
					w.changed(coordinator.Pause(w.Context(), "coordinator", operator.PauseOptions{}))
				}
				w.changed(participant.Pause(w.Context(), "other", operator.PauseOptions{}))
				time.Sleep(10 * time.Second)
				w.start("1")
				time.Sleep(c.length)
				w.changed(participant.Resume(w.Context(), "other"))
				if c.coordinatorToo {
					w.changed(coordinator.Resume(w.Context(), "coordinator"))
				}
				if c.completes {
					w.after(5*time.Minute, saga.Completed, "do-a do-b do-c")
				} else {
					w.after(5*time.Minute, saga.Compensated, "")
				}
			})
		})
	}
}
