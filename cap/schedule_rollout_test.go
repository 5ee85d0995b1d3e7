package cap_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
)

func TestOlderInstanceThatReconnectsFirstSkipsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, cap.Options{})
		older, olderDown := r.interruptible(every(time.Hour, ""))
		newer, newerDown := r.interruptible(every(time.Minute, ""))
		r.again(t, older).start(t)
		r.again(t, newer).start(t)
		olderDown.Store(true)
		newerDown.Store(true)
		elapse(25*time.Minute + 20*time.Second)
		olderDown.Store(false)
		elapse(20 * time.Second)
		newerDown.Store(false)
		elapse(time.Minute)
		r.occurrences(t, minutesUpTo(26))
	})
}

func TestTimingThatChangesDuringAnOutageSkipsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, cap.Options{})
		older, down := r.interruptible(every(time.Minute, ""))
		r.again(t, older).start(t)
		down.Store(true)
		elapse(25 * time.Minute)
		r.again(t, every(10*time.Minute, "")).start(t)
		down.Store(false)
		elapse(6 * time.Minute)
		r.occurrences(t, minutesUpTo(25)+" 30:00")
	})
}
