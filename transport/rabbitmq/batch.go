package rabbitmq

import (
	"context"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/transport"
)

// pump reads ahead while a batch is being stored. A lost channel cancels deliver,
// because the broker has requeued the batch. After a queue was deleted, the messages
// exist nowhere else, so they are still delivered.
func (r *receiver) pump(ctx context.Context) {
	for r.more(ctx) {
	}
	if r.ch.IsClosed() {
		var err error = amqp091.ErrClosed
		if cause := <-r.closes; cause != nil {
			err = cause
		}
		r.lose(err)
	}
	r.mu.Lock()
	r.over = true
	r.mu.Unlock()
	r.signal()
}

// more queues the next delivery, or reports that there will be none. Once ctx has ended or a resize
// waits, it discards what the broker still sends, which closing the channel returns to the queue.
func (r *receiver) more(ctx context.Context) bool {
	select {
	case d, ok := <-r.in:
		if !ok || ctx.Err() != nil {
			return ok
		}
		r.active.Store(true)
		r.mu.Lock()
		if r.postponedWindow > 0 {
			r.mu.Unlock()
			return true
		}
		r.queued = append(r.queued, d)
		r.mu.Unlock()
		r.weigh(d)
		r.signal()
		return true
	case <-r.gone:
		return false
	}
}

func (r *receiver) signal() {
	select {
	case r.arrived <- struct{}{}:
	default:
	}
}

// batchInterval spaces small batches that follow each other closely. Each costs the
// inbox a commit and the broker an acknowledgement, whatever its size.
const batchInterval = 5 * time.Millisecond

// loop delivers until ctx ends or nothing more comes.
func (r *receiver) loop(ctx context.Context, deliver func(context.Context, []transport.Delivery)) {
	var idleSince time.Time
	for ctx.Err() == nil {
		select {
		case <-r.arrived:
			batch, over := r.batch(ctx)
			if len(batch) > 0 {
				r.silent.Store(false)
				begun := time.Now()
				deliver(ctx, batch)
				r.releaseLimitGuard(ctx)
				if r.src.Retry == nil && len(batch) < r.src.Window/16 && begun.Sub(idleSince) < batchInterval/2 {
					backoff.Sleep(ctx, batchInterval-time.Since(begun))
				}
				idleSince = time.Now()
			}
			if over {
				return
			}
		case <-ctx.Done():
		}
	}
}

// batch makes deliveries of what is queued; over: nothing more will come.
func (r *receiver) batch(ctx context.Context) (batch []transport.Delivery, over bool) {
	r.mu.Lock()
	raws := r.queued
	redelivered := r.redelivered
	over = r.over
	r.queued = nil
	r.redelivered = nil
	r.mu.Unlock()
	for range raws {
		r.inFlight.add()
	}
	batch = make([]transport.Delivery, 0, len(raws)+len(redelivered))
	for i, raw := range append(raws, redelivered...) {
		d, wait := r.delivery(raw)
		if r.src.Ordered && r.src.Retry == nil {
			r.checkReturnOrder(ctx, raw, d.Message().ID)
		}
		r.noteUnorderedKey(d.Message())
		if count := interruptions(raw); count >= manyInterruptions {
			if i < len(raws) && r.requeuesByCopy(raw) {
				_ = d.Nack(0) // if the copy fails, the delivery returns in redelivered
				continue
			}
			r.reportInterrupted(ctx, d.Message().ID, count)
			d = r.protectFromLimit(ctx, d, raw)
		}
		if wait > 0 {
			_ = d.Nack(min(wait, maxHold)) // fails only after the receiver has ended
		} else {
			batch = append(batch, d)
		}
	}
	return batch, over
}
