package callsite

import (
	"runtime"
	"testing"
)

func TestBothWaysReadTheSameGoroutineID(t *testing.T) {
	t.Parallel()
	runtime.LockOSThread() // iter.Pull has rules for such a goroutine
	defer runtime.UnlockOSThread()
	if got, want := GoroutineID(), CurrentGoroutine().ID; got != want || got == 0 {
		t.Errorf("GoroutineID returns %d in goroutine %d", got, want)
	}
}
