package localqueue

import (
	"context"
	"time"

	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/engine/unroutable"
	"github.com/capbus/gocap/internal/util/backoff"
)

// settleTime is how long another instance may take to store a row as unroutable after it has found no worker.
const settleTime = 3 * time.Second

// Offer keeps each lease of an outbox renewer described, until ctx ends. Under each lease, it makes the rows
// due that have waited for such a worker, and then calls resumed.
func (q *Queue) Offer(ctx context.Context, renewer *engine.Renewer, log *ratelog.Logger, resumed func()) {
	for ctx.Err() == nil {
		lease, err := renewer.Wait(ctx)
		if err != nil {
			return
		}
		leased, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(lease.Context(), cancel)
		q.offerUnder(leased, lease, log, resumed)
		stop()
		cancel()
	}
}

// offerUnder returns when ctx ends.
func (q *Queue) offerUnder(ctx context.Context, lease *engine.Lease, log *ratelog.Logger, resumed func()) {
	describe := func() error { return q.Describe(ctx, lease) }
	resume := func() error {
		n, err := unroutable.ResumeTopics(ctx, q.store, lease.Version(), q.groups.Take)
		if n > 0 {
			resumed()
		}
		return err
	}
	insist(ctx, log, describe)
	insist(ctx, log, resume)
	if backoff.Sleep(ctx, settleTime) {
		insist(ctx, log, resume)
	}
	for backoff.Sleep(ctx, entryLife/3) {
		insist(ctx, log, describe)
	}
}

// insist repeats a step until it succeeds or ctx ends.
func insist(ctx context.Context, log *ratelog.Logger, step func() error) {
	wait := backoff.Backoff{Min: 500 * time.Millisecond, Max: time.Minute}
	for ctx.Err() == nil {
		err := step()
		if err == nil || ctx.Err() != nil {
			return
		}
		log.StepFailed(ctx, "offering this bus's subscriptions to other processes", err)
		wait.Sleep(ctx)
	}
}
