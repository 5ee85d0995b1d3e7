package sqlqueue

import (
	"context"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
)

const (
	sweepInterval = 30 * time.Second
	// A sweep examines sweepPages times sweepRows messages; the next one goes on
	// from there.
	sweepPages = 20
	sweepRows  = 1000
)

// sweepEvery is the interval for deleting expired messages, those of dropped groups, and
// those orphaned by a crash during an ack.
func (c Config) sweepEvery() time.Duration {
	if c.MaxAge > 0 {
		return max(min(sweepInterval, c.MaxAge/4), c.Lease/4)
	}
	return sweepInterval
}

// sweepNowAndThen does so until the context ends. The lease is renewed meanwhile: a
// sweep may take long.
func (r *receiver) sweepNowAndThen(ctx context.Context) {
	for backoff.Sleep(ctx, r.cfg.sweepEvery()) {
		if err := r.sweep(ctx); err != nil && ctx.Err() == nil {
			r.cfg.Logger.WarnContext(ctx, "deleting expired and unreferenced messages failed; retrying later", "transport", "sqlqueue", "err", err)
		}
	}
}

// sweep deletes what is too old, which comes first, however much it is. Then it polls
// at the next messages in their order.
func (r *receiver) sweep(ctx context.Context) error {
	if !r.sweeping.CompareAndSwap(false, true) {
		return nil
	}
	defer r.sweeping.Store(false)
	deleted := int64(0)
	defer func() {
		if deleted > 0 {
			r.cfg.Logger.WarnContext(ctx, "deleted unconsumed messages older than Config.MaxAge", "transport", "sqlqueue", "count", deleted)
		}
	}()
	for from, more := int64(0), r.cfg.MaxAge > 0; more; {
		p, err := r.dialect.sweepPage(ctx, from, r.cfg.MaxAge)
		if err != nil {
			return err
		}
		deleted += p.old
		from = p.last
		more = p.old == sweepRows
	}
	for range sweepPages {
		p, err := r.dialect.sweepPage(ctx, r.swept.Load(), r.cfg.MaxAge)
		if err != nil {
			return err
		}
		deleted += p.old
		r.swept.Store(p.last)
		if p.rows < sweepRows {
			r.swept.Store(0) // from the start again
			break
		}
	}
	return nil
}

// page is some messages in their order: the last seq, how many they are, and how many
// were deleted by age.
type page struct{ last, rows, old int64 }
