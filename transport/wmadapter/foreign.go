package wmadapter

import (
	"context"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/capbus/gocap/internal/diag/safeerr"
)

// maxAbandoned limits the calls into foreign code that have not returned in time.
const maxAbandoned = 100

// call runs foreign code in a goroutine of its own and waits for it, until ctx or
// the time is over. Then it is abandoned: it may go on forever, and is counted for
// as long as it does. A panic is an error.
func (t *Transport) call(ctx context.Context, limit time.Duration, what string, f func() error) error {
	if n := t.abandoned.Add(1); n > maxAbandoned {
		t.abandoned.Add(-1)
		return fmt.Errorf("%s: %d calls have not returned; the process needs a restart", what, n-1)
	}
	done := make(chan error, 1)
	go guarded(f, func(err error) {
		t.abandoned.Add(-1)
		done <- err
	})
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case err := <-done:
		if err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%s: %w", what, context.Cause(ctx))
	case <-timer.C:
		return fmt.Errorf("%s: %w", what, errTimeout)
	}
}

// guarded runs foreign code and reports its outcome, also when it panics or ends
// the goroutine.
func guarded(f func() error, report func(error)) {
	err := errExited
	defer func() {
		if p := recover(); p != nil {
			err = &panicError{p, debug.Stack()}
		}
		report(err)
	}()
	_, err = safeerr.Error(f())
}
