package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/transport"
)

// StopTimeout bounds the last exchange with the broker when a receiver ends.
const StopTimeout = 2 * time.Second

// Receiver implements Transport.Receive on a broker whose records have type R. It keeps the
// window, batches acknowledgements and redelivers nacked messages. An error from any of
// its functions ends it.
type Receiver[R any] struct {
	// Fetch waits for about limit records. It may return none. It must bound their bytes itself,
	// because one call can exceed WindowBytes by what it returns.
	Fetch func(ctx context.Context, limit int) ([]R, error)
	// Decode returns a message that shares no memory with the record.
	Decode func(R) *transport.Message
	// Patterns reads the patterns of all instances of the group. If it is set, records
	// that match none are acknowledged without being delivered.
	Patterns func(ctx context.Context) ([]string, error)
	// Postpone, if set, keeps the receiver running while Patterns is unavailable. It returns to the
	// broker the records that match no known pattern, and the later ones with the same Key.
	Postpone func(ctx context.Context, records []R)
	Key      func(R) string
	// Skip, if set, selects further records to acknowledge without delivering them.
	Skip func(R) bool
	// Log, if set, makes acknowledgements cumulative within the log that it names: Ack gets
	// a record only once all earlier ones are acknowledged, and may not get those.
	Log func(R) string
	// Partition, if set, makes each delivery a transport.PartitionedDelivery.
	Partition func(R) string
	// Ack acknowledges records at the broker.
	Ack func(ctx context.Context, records []R) error
	// Renew, if set, is called every RenewInterval with the unacknowledged records.
	Renew         func(ctx context.Context, held []R) error
	RenewInterval time.Duration
	// Maintain is called every MaintainInterval.
	Maintain         func(ctx context.Context) error
	MaintainInterval time.Duration
	// Stranded, if set, is called with the unacknowledged records once the context of Run has
	// ended. It returns none, or those and any others for Source.Drain, if Release cannot return them.
	Stranded func(ctx context.Context, held []R) []R
	// Release is called last, with the unacknowledged records.
	Release func(ctx context.Context, held []R)
}

// Run delivers until ctx ends or an error occurs, and returns the cause.
func (r Receiver[R]) Run(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	w := newWindow[R](max(1, src.Window), r.Log)
	running, stop := context.WithCancelCause(ctx)
	var loops sync.WaitGroup
	defer func() {
		stop(nil)
		w.close()
		loops.Wait()
		if ctx.Err() != nil && r.Stranded != nil && src.Drain != nil {
			w = r.drain(context.WithoutCancel(ctx), w, src)
		}
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), StopTimeout)
		defer cancel()
		_ = r.flush(last, w) // on failure the broker redelivers
		r.Release(last, w.unacknowledged())
	}()
	loop := func(step func() error) {
		loops.Go(func() {
			for running.Err() == nil {
				if err := step(); err != nil {
					stop(err)
				}
			}
		})
	}
	every := func(interval time.Duration, f func(context.Context) error) {
		loop(func() error {
			if err := Sleep(running, interval); err != nil {
				return err
			}
			return Within(running, f)
		})
	}
	loop(func() error { return r.fetch(running, w, src) })
	loop(func() error {
		await(running, w.ackable)
		return Within(running, func(ctx context.Context) error { return r.flush(ctx, w) })
	})
	every(r.MaintainInterval, r.Maintain)
	if r.Renew != nil {
		every(r.RenewInterval, func(ctx context.Context) error { return r.Renew(ctx, w.unacknowledged()) })
	}
	for running.Err() == nil {
		if batch := w.take(r.Decode, r.Partition); len(batch) > 0 {
			deliver(running, batch)
		} else {
			await(running, w.deliverable)
		}
	}
	return context.Cause(running)
}

// drain passes stranded records to the source, and returns the window with what is left to do.
func (r Receiver[R]) drain(ctx context.Context, closed *window[R], src transport.Source) *window[R] {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	records := r.Stranded(ctx, closed.unacknowledged())
	if len(records) == 0 {
		return closed
	}
	w := newWindow[R](len(records), nil)
	defer w.close()
	w.acks = closed.pendingAcks()
	w.add(r.entries(records), func(*entry[R]) bool { return false })
	src.Drain(ctx, w.take(r.Decode, r.Partition))
	return w
}

func (r Receiver[R]) entries(records []R) []*entry[R] {
	entries := make([]*entry[R], len(records))
	for i, record := range records {
		m := r.Decode(record)
		entries[i] = &entry[R]{record: record, message: m, bytes: MessageBytes(m)}
	}
	return entries
}

func (r Receiver[R]) fetch(ctx context.Context, w *window[R], src transport.Source) error {
	limit := w.capacity()
	if limit <= 0 {
		await(ctx, w.fetchable)
		return nil
	}
	records, err := r.Fetch(ctx, limit)
	if err != nil {
		return err
	}
	entries, patterns := r.entries(records), src.Topics
	unwanted := func(e *entry[R]) bool {
		if r.Patterns == nil || MatchAny(patterns, e.message.Topic) {
			return false
		}
		if src.TopicOf == nil {
			return true
		}
		topic := src.TopicOf(e.message)
		return topic != "" && !MatchAny(patterns, topic)
	}
	if slices.ContainsFunc(entries, unwanted) {
		// During a deployment, another instance may just have subscribed to the topic.
		err := Within(ctx, func(ctx context.Context) error {
			all, err := r.Patterns(ctx)
			patterns = Union(patterns, all)
			return err
		})
		if r.Postpone != nil && errors.Is(err, transport.ErrUnavailable) {
			entries = r.postpone(ctx, entries, unwanted)
		} else if err != nil {
			w.hold(entries)
			return err
		}
	}
	w.add(entries, func(e *entry[R]) bool { return r.Skip != nil && r.Skip(e.record) || unwanted(e) })
	return nil
}

// postpone returns the entries that need not wait for an undecided one.
func (r Receiver[R]) postpone(ctx context.Context, entries []*entry[R], undecided func(*entry[R]) bool) (rest []*entry[R]) {
	var records []R
	waiting := map[string]bool{}
	for _, e := range entries {
		if key := r.Key(e.record); waiting[key] || undecided(e) {
			waiting[key] = true
			records = append(records, e.record)
		} else {
			rest = append(rest, e)
		}
	}
	r.Postpone(ctx, records)
	return rest
}

func (r Receiver[R]) flush(ctx context.Context, w *window[R]) error {
	records := w.pendingAcks()
	if len(records) == 0 || ctx.Err() != nil {
		return nil
	}
	if err := r.Ack(ctx, records); err != nil {
		return fmt.Errorf("acknowledge: %w", err)
	}
	w.confirmAcks(len(records))
	return nil
}

func await(ctx context.Context, event <-chan struct{}) {
	select {
	case <-event:
	case <-ctx.Done():
	}
}
