package sqlqueue

import (
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/internal/util/notify"
)

// maxAnswers bounds one statement.
const maxAnswers = 1000

// flushLoop stores acks and nacks, including those left when the receiver ends.
func (r *receiver) flushLoop(ctx context.Context, end <-chan struct{}) {
	for {
		select {
		case <-r.inFlight.flush:
			if _, err := r.flush(ctx); err != nil {
				r.lose(unavailable(err))
			}
		case <-end:
			for more := true; more; {
				var err error
				if more, err = r.flush(ctx); err != nil {
					return // they come again
				}
			}
			return
		}
	}
}

// flush stores one batch of outcomes and reports whether there were any.
func (r *receiver) flush(ctx context.Context) (bool, error) {
	if !r.takeTurn(ctx.Done()) {
		return false, ctx.Err()
	}
	defer r.endTurn()
	acks, nacks := r.inFlight.take(maxAnswers)
	var err error
	if len(acks) > 0 {
		err = r.again(func() error { return r.dialect.ack(ctx, r, acks) })
	}
	if len(nacks) > 0 && err == nil {
		err = r.again(func() error { return r.nack(ctx, nacks) })
	}
	return len(acks)+len(nacks) > 0, err
}

// nack frees deliveries, after their waits.
func (r *receiver) nack(ctx context.Context, nacks []nack) error {
	if err := r.dialect.nack(ctx, r, nacks); err != nil {
		return err
	}
	soonest := nacks[0].after
	for _, n := range nacks {
		soonest = min(soonest, n.after)
	}
	at := time.Now().Add(soonest + time.Millisecond)
	r.mu.Lock()
	if r.nacked.IsZero() || at.Before(r.nacked) {
		r.nacked = at
	}
	r.mu.Unlock()
	notify.Signal(r.wake)
	return nil
}

// heartbeat renews the one lease that covers all claims of the receiver. A session lock
// would instead need a connection per receiver, and rule out PgBouncer.
func (r *receiver) heartbeat(ctx context.Context) {
	for backoff.Sleep(ctx, r.cfg.Lease/4) {
		if err := r.renew(ctx); err != nil {
			if ctx.Err() == nil {
				r.lose(err)
			}
			return
		}
	}
}

// renew tries for as long as the lease lasts. A lease that has run out is not
// renewed, because others may have been active since.
func (r *receiver) renew(ctx context.Context) error {
	failure := errLeaseLost
	wait := backoff.Backoff{Min: 50 * time.Millisecond, Max: time.Second}
	for r.leaseValid() && ctx.Err() == nil {
		sent := time.Now()
		try, cancel := context.WithTimeout(ctx, r.cfg.Lease/4)
		n, err := r.dialect.renew(try, r)
		cancel()
		if err == nil && n == 1 {
			r.renewed(sent)
			return nil
		}
		if err == nil {
			return errLeaseLost
		}
		failure = fmt.Errorf("%w: %w", errLeaseLost, err)
		wait.Sleep(ctx)
	}
	return failure
}
