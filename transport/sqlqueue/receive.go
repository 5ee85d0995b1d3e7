package sqlqueue

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	wmsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/internal/util/await"
	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/transport"
)

// receiver is one call of Receive.
type receiver struct {
	*core

	group    group
	id       int64 // in the table of receivers
	window   int
	inFlight *inFlight
	wake     chan struct{} // has a token when there may be something new
	// lose ends the receiver before its time: what it has is delivered again.
	lose func(cause error)
	// delivering is set while the caller's deliver function runs.
	delivering atomic.Bool

	// lease is the moment, in ns since born, up to which others leave alone what
	// this receiver has: counted from before the renewal was sent.
	born  time.Time
	lease atomic.Int64

	mu     sync.Mutex
	queue  []transport.Delivery // taken, and not yet delivered
	nacked time.Time            // when the next one that was given back is due
	queued chan struct{}        // has a token when there is something in the queue
}

// Receive delivers the group's messages; its receivers compete across processes. It
// returns transport.ErrUnavailable if the database or the lease is lost, and an error if
// polls or acks keep failing.
func (t *Transport) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if src.Window < 1 {
		return fmt.Errorf("sqlqueue: group %q: window is %d, at least 1 is needed", src.Group, src.Window)
	}
	rctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r := &receiver{
		core: t.core, window: src.Window, inFlight: newInFlight(), wake: make(chan struct{}, 1), queued: make(chan struct{}, 1), born: time.Now(),
	}
	r.lose = func(cause error) {
		if rctx.Err() == nil { // else what is answered while it ends still counts
			cancel(cause)
			r.inFlight.close()
		}
	}
	err := r.enter(rctx, t, src)
	if err == nil {
		r.run(rctx, deliver)
		err = context.Cause(rctx)
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// enter declares the source and adds a row for this receiver.
func (r *receiver) enter(ctx context.Context, t *Transport, src transport.Source) error {
	ctx, cancel := r.untilClosed(ctx)
	defer cancel()
	var err error
	if r.group, err = t.declare(ctx, src); err != nil {
		return err
	}
	sent := time.Now()
	ids, err := r.dialect.enter(ctx, r.group.id)
	if err == nil && len(ids) != 1 {
		err = unavailable(fmt.Errorf("group %q was dropped while it was being declared", src.Group))
	}
	if err != nil {
		return r.classify(err)
	}
	r.id = ids[0]
	r.renewed(sent)
	if err = r.releaseStaleClaims(ctx); err == nil {
		err = r.join(r)
	}
	if err != nil {
		await.Within(endWait, func() { r.deregister(context.WithoutCancel(ctx)) })
	}
	return r.classify(err)
}

// releaseStaleClaims frees deliveries that an earlier receiver with the same ID left
// behind, which is possible after a sequence was reset. They would count as in flight
// for as long as this receiver runs. Claims are at the head of the queue, so a long
// backlog is not read to its end.
func (r *receiver) releaseStaleClaims(ctx context.Context) error {
	query, args := r.dialect.bind(`SELECT seq FROM (SELECT seq, receiver FROM `+r.tables.deliveries+`
	WHERE group_id = ? ORDER BY seq LIMIT 50000) head WHERE receiver = ?`+noLimit, []any{r.group.id, r.id})
	seqs, err := r.column(ctx, query, args...)
	if err != nil || len(seqs) == 0 {
		return err
	}
	nacks := make([]nack, len(seqs))
	for i, seq := range seqs {
		nacks[i].seq = seq
	}
	return r.dialect.nack(ctx, r, nacks)
}

// run delivers until the context ends. Then it stores what was answered, and gives
// back the rest.
func (r *receiver) run(ctx context.Context, deliver func(context.Context, []transport.Delivery)) {
	l := &poller{r: r, done: ctx.Done()}
	l.begin(r.window)
	sub, msgs, err := r.subscribe(ctx, l)
	if err != nil {
		r.lose(unavailable(err))
	}
	var work sync.WaitGroup
	last, abort := context.WithCancel(context.WithoutCancel(ctx))
	open, end := context.WithCancel(last)
	work.Go(func() { r.flushLoop(last, open.Done()) })
	work.Go(func() { r.heartbeat(open) })
	work.Go(func() { r.sweepNowAndThen(open) })
	var polling sync.WaitGroup
	polling.Go(func() {
		for m := range msgs {
			m.Ack() // lets the poll commit
		}
		if sub != nil {
			_ = sub.Close() // always nil
		}
		l.end()
	})
	defer func() { // also when deliver panics
		r.delivering.Store(false)
		r.inFlight.close()
		end()
		await.Within(endWait, func() {
			defer abort()
			defer time.AfterFunc(endTimeout, abort).Stop()
			work.Wait()
			r.deregister(last) // also frees what a poll in progress claims
			polling.Wait()
			r.leave(r)
			r.core.wake(map[int64]struct{}{r.group.id: {}})
		})
	}()
	for batch := r.next(ctx); batch != nil; batch = r.next(ctx) {
		r.delivering.Store(true)
		deliver(ctx, batch)
		r.delivering.Store(false)
	}
}

func (r *receiver) subscribe(ctx context.Context, l *poller) (*wmsql.Subscriber, <-chan *message.Message, error) {
	deadline := r.cfg.RequestTimeout
	none := make(chan *message.Message)
	close(none)
	sub, err := wmsql.NewSubscriber(beginner{r.db, l}, wmsql.SubscriberConfig{
		AckDeadline: &deadline, BackoffManager: l, SchemaAdapter: l, OffsetsAdapter: noOffsets{},
	}, l)
	if err != nil {
		return nil, none, err
	}
	msgs, err := sub.Subscribe(ctx, queue)
	if err != nil {
		return nil, none, err
	}
	return sub, msgs, nil
}

// deregister deletes the row. If it cannot, the row runs out.
func (r *receiver) deregister(ctx context.Context) {
	err := r.again(func() error {
		query, args := r.dialect.bind(`DELETE FROM `+r.tables.receivers+` WHERE id = ? AND group_id = ?`, []any{r.id, r.group.id})
		_, err := r.exec(ctx, query, args...)
		return err
	})
	if err != nil {
		r.cfg.Logger.WarnContext(ctx, "releasing the receiver's lease failed; its messages are redelivered after the lease expires", "transport", "sqlqueue", "err", err)
	}
}

// pass queues what a poll has taken.
func (r *receiver) pass(taken []*delivery) {
	r.inFlight.add(taken)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range taken {
		r.queue = append(r.queue, d)
	}
	notify.Signal(r.queued)
}

// next waits for deliveries; nil: the receiver ends.
func (r *receiver) next(ctx context.Context) []transport.Delivery {
	for {
		if ctx.Err() != nil {
			return nil
		}
		r.mu.Lock()
		batch := r.queue
		r.queue = nil
		r.mu.Unlock()
		if len(batch) > 0 && !r.leaseValid() {
			r.lose(errLeaseLost)
			return nil
		}
		if len(batch) > 0 {
			return batch
		}
		select {
		case <-r.queued:
		case <-ctx.Done():
		}
	}
}

func (r *receiver) nackedUntil() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := r.nacked
	r.nacked = time.Time{}
	return at
}

func (r *receiver) renewed(sent time.Time) {
	r.lease.Store(int64(sent.Add(r.cfg.Lease).Sub(r.born)))
}

func (r *receiver) leaseValid() bool { return int64(time.Since(r.born)) < r.lease.Load() }
