package testrig

import (
	"testing/synctest"
	"time"
)

// Pause waits, in a synctest bubble.
func Pause(d time.Duration) { <-time.After(d) }

// Elapse is as Pause, for the goroutine of the test: it then waits until
// everything else in the bubble does, and sees what that has written.
func Elapse(d time.Duration) {
	Pause(d)
	synctest.Wait()
}
