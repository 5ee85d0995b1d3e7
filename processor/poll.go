package processor

import (
	"context"
	"time"

	"github.com/capbus/gocap/internal/engine"
)

// pollTimeout bounds one reading of rows; a database that hangs must not hang
// the loop that reads.
const pollTimeout = 10 * time.Second

// pollContext is the context of one reading under a lease.
func pollContext(ctx context.Context, lease *engine.Lease) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	stop := context.AfterFunc(lease.Context(), cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// pollLoop calls round under each lease until ctx ends. It waits for as long as
// round returns, or until capacity is freed or it is woken.
func pollLoop(ctx context.Context, renewer *engine.Renewer, freed, wake <-chan struct{}, round func(context.Context, *engine.Lease) time.Duration) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		t, err := renewer.Wait(ctx)
		if err != nil {
			return
		}
		timer.Reset(round(ctx, t))
		select {
		case <-ctx.Done():
			return
		case <-t.Context().Done():
		case <-timer.C:
		case <-freed:
		case <-wake:
		}
	}
}

// pageFor returns how many rows or keys to read in order to fill a capacity. Some of
// them will be in flight already, here or in another instance.
func pageFor(capacity, batchSize int) int {
	if capacity <= 0 {
		return 0
	}
	return min(2*capacity+16, batchSize)
}
