package nats

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// JetStream lets new messages overtake unacknowledged ones. So the holder of a lease starts on
// a consumer that has none, and starts over if it misses a delivery.

// leasePoll is how often a standby receiver reads the lease.
const leasePoll = 500 * time.Millisecond

type orderedReader struct {
	*reader

	id        string
	delivered uint64 // the consumer sequence of the last delivery

	mu       sync.Mutex
	revision uint64 // of the lease
}

func (r *reader) runOrdered(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	id, release := r.receivers.Take(src.Group)
	defer release()
	o := &orderedReader{reader: r, id: id}
	for {
		if err := broker.Within(ctx, o.tryLease); err != nil && !isConflict(err) {
			return err
		}
		if o.revision != 0 {
			break
		}
		if err := broker.Sleep(ctx, leasePoll); err != nil {
			return err
		}
	}
	defer o.releaseLease(ctx)
	if err := broker.Within(ctx, o.rewind); err != nil {
		return err
	}
	receiver := r.receiver()
	receiver.Fetch = o.fetchInOrder
	receiver.Renew = func(ctx context.Context, held []jetstream.Msg) error {
		return errors.Join(renew(ctx, held), o.renewLease(ctx))
	}
	return receiver.Run(ctx, src, deliver)
}

// tryLease takes the lease if it is free, or has expired by the server's clock.
func (o *orderedReader) tryLease(ctx context.Context) error {
	holder, entry, err := load[string](ctx, o.bucket, keyLease+o.durable)
	if err != nil {
		return err
	}
	if entry != nil && holder != o.id {
		stream, err := o.js.Stream(ctx, o.cfg.Stream)
		if err != nil || stream.CachedInfo().TimeStamp.Sub(entry.Created()).Abs() < o.cfg.AckWait {
			return err
		}
	}
	o.revision, err = replace(ctx, o.bucket, keyLease+o.durable, entry, strconv.AppendQuote(nil, o.id))
	return err
}

// renewLease fails if another receiver has held the lease since it was taken.
func (o *orderedReader) renewLease(ctx context.Context) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	revision, err := o.bucket.Update(ctx, keyLease+o.durable, strconv.AppendQuote(nil, o.id), o.revision)
	if err != nil {
		return fmt.Errorf("renew the lease of the ordered group: %w", err)
	}
	o.revision = revision
	return nil
}

// releaseLease reads the revision, because an interrupted renewal may have changed it.
func (o *orderedReader) releaseLease(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), broker.StopTimeout)
	defer cancel()
	if holder, entry, _ := load[string](ctx, o.bucket, keyLease+o.durable); entry != nil && holder == o.id {
		_ = o.bucket.Delete(ctx, entry.Key(), jetstream.LastRevision(entry.Revision())) // on failure it expires
	}
}

// rewind recreates the consumer at its first unacknowledged message, if it has one. The
// position is saved first, so a crash in between loses nothing.
func (o *orderedReader) rewind(ctx context.Context) (err error) {
	for {
		if o.consumer, err = o.ensureConsumer(ctx); err != nil {
			return err
		}
		if info := o.consumer.CachedInfo(); info.NumAckPending == 0 {
			o.delivered = info.Delivered.Consumer
			return nil
		}
		if err := errors.Join(o.checkpoint(ctx), o.renewLease(ctx)); err != nil {
			return err
		}
		if err := o.js.DeleteConsumer(ctx, o.cfg.Stream, o.durable); err != nil {
			return err
		}
	}
}

func (o *orderedReader) fetchInOrder(ctx context.Context, limit int) ([]jetstream.Msg, error) {
	msgs, err := o.fetch(ctx, limit)
	if len(msgs) == 0 {
		return nil, err
	}
	for _, msg := range msgs {
		meta, err := msg.Metadata()
		if err != nil {
			return nil, err
		}
		if o.delivered++; meta.Sequence.Consumer != o.delivered {
			return nil, errors.New("a delivery of the ordered group was lost or went to another receiver")
		}
	}
	// The sequence proves nothing if a successor has recreated the consumer meanwhile.
	return msgs, broker.Within(ctx, o.renewLease)
}
