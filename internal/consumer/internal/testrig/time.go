package testrig

import (
	"testing/synctest"
	"time"
)

// Elapse lets the time of a synctest bubble pass, and waits until everything else in it waits.
func Elapse(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// Pause waits in a synctest bubble. Unlike Elapse, it may be called by several goroutines at once.
func Pause(d time.Duration) { <-time.After(d) }
