package engine

import (
	"context"
	"errors"
	"time"
)

// Duration returns how long the lease lasts without a heartbeat.
func (lease *Lease) Duration() time.Duration { return lease.renewer.Lease() }

// Starved reports whether the lease has expired after a heartbeat that timed out. It is false after a
// refused connection, and in a process that was frozen between two heartbeats.
func (lease *Lease) Starved() bool {
	return lease.unanswered.Load() && errors.Is(context.Cause(lease.ctx), ErrLeaseLost)
}

// noteHeartbeat takes the context and the result of a heartbeat.
func (lease *Lease) noteHeartbeat(ctx context.Context, err error) {
	if lease.ctx.Err() != nil {
		return
	}
	var timeout interface{ Timeout() bool }
	lease.unanswered.Store(err != nil && (errors.Is(ctx.Err(), context.DeadlineExceeded) || errors.As(err, &timeout) && timeout.Timeout()))
}
