package cli

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestWriteLockWaitLeavesTimeForOtherChecks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		if got := writeLockWait(t.Context()); got != 5*time.Second {
			t.Errorf("without a timeout: %v, want 5s", got)
		}
		for timeout, want := range map[time.Duration]time.Duration{time.Second: 500 * time.Millisecond, time.Hour: 5 * time.Second} {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			if got := writeLockWait(ctx); got != want {
				t.Errorf("with a timeout of %v: %v, want %v", timeout, got, want)
			}
			cancel()
		}
	})
}
