package enginetest

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestKillDuringStopIsNoCrashOfTheJob(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const rollouts = 7
		j, r := testrig.NewJournal(), backlogOf(t, "job")
		long := subscribe.To("t", j.Taking(5*time.Minute), subscribe.Timeout(time.Hour))
		for range rollouts {
			var down atomic.Bool
			pod := r.Again(t, cap.Options{Storage: cutOff(r.Store, &down, "")}, long)
			testrig.MustDo(t, pod.Start(t.Context()))
			testrig.Elapse(time.Minute)
			ctx, kill := context.WithCancel(t.Context())
			time.AfterFunc(10*time.Second, func() {
				down.Store(true)
				kill()
			})
			if pod.Stop(ctx) == nil {
				t.Fatalf("the job was not running: %+v", r.Row(t, storage.Inbox))
			}
		}
		r.Again(t, cap.Options{}, long).Started(t)
		testrig.Elapse(10 * time.Minute)
		if row := r.Row(t, storage.Inbox); row.Status != storage.Succeeded {
			t.Errorf("the job has ended as %+v", row)
		}
	})
}
