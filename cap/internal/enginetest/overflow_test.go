package enginetest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
)

// A transaction that commits while the send window is full has rows before the poll's cursor.
func TestRowsThatOverflowTheWindowDoNotWaitForThePollInterval(t *testing.T) {
	t.Parallel()
	for _, backlog := range []int{13, 14, 16, 100} {
		synctest.Test(t, func(t *testing.T) {
			j, base := testrig.NewJournal(), testrig.New(t, cap.Options{})
			opts := cap.Options{Transport: slow{base.Queue, 100 * time.Millisecond}, SendWindow: 16, BatchSize: 8, PollInterval: 10 * time.Second}
			r := base.Again(t, opts, subscribe.To("t", j.Handler)).Started(t)
			testrig.Elapse(time.Second)
			late := r.BeginTx(t.Context(), t)
			testrig.MustDo(t, r.Publish(t.Context(), late, "t", "late"))
			testrig.Elapse(time.Millisecond)
			testrig.PublishNumbers(t, r, "t", backlog, 0)
			testrig.Elapse(50 * time.Millisecond)
			testrig.MustDo(t, late.Commit())
			testrig.Elapse(5 * time.Second)
			if n := len(j.All()); n != backlog+1 {
				t.Errorf("%d of %d messages were handled", n, backlog+1)
			}
		})
	}
}
