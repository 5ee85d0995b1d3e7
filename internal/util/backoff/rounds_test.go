package backoff_test

import (
	"errors"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
)

func TestAFailedRoundIsRepeatedSoon(t *testing.T) {
	t.Parallel()
	var rounds backoff.Rounds
	outage := errors.New("outage")
	for range 2 {
		if wait := rounds.Next(outage, time.Hour); wait > time.Second {
			t.Errorf("the first repetition waits for %s", wait)
		}
		for range 100 {
			if wait := rounds.Next(outage, time.Hour); wait < time.Second || wait > backoff.MaxRepeat {
				t.Fatalf("a later repetition waits for %s", wait)
			}
		}
		if wait := rounds.Next(outage, time.Millisecond); wait != time.Millisecond {
			t.Errorf("a short interval becomes %s", wait)
		}
		if wait := rounds.Next(nil, time.Hour); wait != time.Hour {
			t.Errorf("the wait after a success is %s", wait)
		}
	}
}
