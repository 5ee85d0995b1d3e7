package cap_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

// A transaction that commits while the send window is full has rows before the poll's cursor.
func TestRowsThatOverflowTheWindowDoNotWaitForThePollInterval(t *testing.T) {
	t.Parallel()
	for _, backlog := range []int{13, 14, 16, 100} {
		synctest.Test(t, func(t *testing.T) {
			j, base := newJournal(), newRig(t, cap.Options{})
			opts := cap.Options{Transport: slow{base.queue, 100 * time.Millisecond}, SendWindow: 16, BatchSize: 8, PollInterval: 10 * time.Second}
			r := base.again(t, opts, subscribe.To("t", j.handler)).start(t)
			elapse(time.Second)
			late := r.begin(t.Context(), t)
			mustDo(t, r.Publish(t.Context(), late, "t", "late"))
			elapse(time.Millisecond)
			publishNumbers(t, r, "t", backlog, 0)
			elapse(50 * time.Millisecond)
			mustDo(t, late.Commit())
			elapse(5 * time.Second)
			if n := len(j.all()); n != backlog+1 {
				t.Errorf("%d of %d messages were handled", n, backlog+1)
			}
		})
	}
}
