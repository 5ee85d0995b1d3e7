package consumer_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

var (
	errFull = errors.New("disk full")
	errLost = errors.New("connection lost")
)

type records = []*storage.Record

// withHooks makes a rig use its storage through faultstore.
func withHooks(hooks faultstore.Hooks) func(*testrig.Config) {
	return func(c *testrig.Config) { c.Storage = faultstore.Wrap(c.Storage, hooks) }
}

// outage makes methods of a storage fail while it is on.
type outage struct {
	on       atomic.Bool
	failures atomic.Int32
}

// wrap returns a storage whose given methods fail with err.
func (o *outage) wrap(s storage.Storage, err error, methods ...string) storage.Storage {
	return faultstore.Wrap(s, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
		if !o.on.Load() || !slices.Contains(methods, c.Method) {
			return nil
		}
		o.failures.Add(1)
		return err
	}})
}

// throttledAccept stores a MiB, or 250 rows, a second.
func throttledAccept(ctx context.Context, m faultstore.Member, recs records) (records, error) {
	bytes := time.Duration(0)
	for _, r := range recs {
		bytes += time.Duration(len(r.Body) + 1<<20/250)
	}
	select {
	case <-time.After(bytes * time.Second >> 20):
		return m.Accept(ctx, recs...)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// watched is a transport that counts acks.
type watched struct {
	*memqueue.Queue

	acks, nacks atomic.Int32
}

func (w *watched) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	return w.Queue.Receive(ctx, src, func(ctx context.Context, batch []transport.Delivery) {
		for i, d := range batch {
			batch[i] = watchedDelivery{d, w}
		}
		deliver(ctx, batch)
	})
}

type watchedDelivery struct {
	transport.Delivery

	w *watched
}

func (d watchedDelivery) Ack() error { d.w.acks.Add(1); return d.Delivery.Ack() }

func (d watchedDelivery) Nack(after time.Duration) error {
	d.w.nacks.Add(1)
	return d.Delivery.Nack(after)
}

// wild is a transport whose Receive panics at first.
type wild struct {
	*memqueue.Queue

	calls atomic.Int32
}

func (w *wild) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if w.calls.Add(1) <= 3 {
		panic("driver")
	}
	return w.Queue.Receive(ctx, src, deliver)
}
