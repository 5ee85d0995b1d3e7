package enginetest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
)

func TestInstancesWithTheStorageLockShareTheWork(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string]int{"without keys": 0, "with keys": 100} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const messages = 400
				r := testrig.New(t, cap.Options{})
				var journals []*testrig.Journal
				for pod := range 4 {
					j := testrig.NewJournal()
					journals = append(journals, j)
					bus := r.Again(t, cap.Options{UseStorageLock: true, Concurrency: 2}, subscribe.To("t", j.Taking(time.Second))).Started(t)
					if pod == 0 { // it is the only receiver, as a single active consumer is
						testrig.PublishNumbers(t, bus, "t", messages, keys)
						testrig.Elapse(time.Second)
					}
				}
				testrig.Elapse(5 * time.Minute)
				total := 0
				for pod, j := range journals {
					n := len(j.All())
					total += n
					t.Logf("pod %d has handled %d messages", pod, n)
					if n < messages/8 {
						t.Errorf("pod %d has less than half of its share", pod)
					}
				}
				if total != messages {
					t.Errorf("%d calls for %d messages", total, messages)
				}
			})
		})
	}
}
