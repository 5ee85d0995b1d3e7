package testrig

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

var (
	// ErrInjected makes a method fail at once.
	ErrInjected = errors.New("injected fault")
	// ErrSilent makes a method block until its context ends.
	ErrSilent = fmt.Errorf("%w: %w", ErrInjected, transport.ErrUnavailable)
	// ErrTimesOut makes a method block until its context ends, and return the error of that.
	ErrTimesOut = errors.New("times out")
	// ErrNoRows makes Due succeed without returning the rows that are due.
	ErrNoRows = errors.New("no rows")
)

// Special names for Faults.Set.
const (
	AnyStorageMethod = "*"
	JoinInbox        = "Join received" // the outbox has joined before
)

// Faults makes methods of a storage and a transport fail, by name. The names of the storage's
// methods are those of faultstore.Call, optionally followed by a table, as in JoinInbox.
type Faults struct{ methods sync.Map }

// Set makes the methods fail with err.
func (f *Faults) Set(err error, methods ...string) {
	for _, m := range methods {
		f.methods.Store(m, err)
	}
}

// Clear removes all faults.
func (f *Faults) Clear() { f.methods.Clear() }

// On returns the error that is set for a method.
func (f *Faults) On(method string) error {
	v, _ := f.methods.Load(method)
	err, _ := v.(error)
	return err
}

// inject returns the error that is set for the first of the names that has one.
func (f *Faults) inject(ctx context.Context, names ...string) error {
	for _, name := range names {
		switch err := f.On(name); {
		case errors.Is(err, ErrSilent):
			<-ctx.Done()
			return err
		case errors.Is(err, ErrTimesOut):
			<-ctx.Done()
			return ctx.Err()
		case err != nil:
			return err
		}
	}
	return nil
}

// Wrap returns a storage whose methods fail as set. "Accept " followed by a body fails the
// batches that contain that body.
func (f *Faults) Wrap(s storage.Storage) storage.Storage {
	return faultstore.Wrap(s, faultstore.Hooks{
		Before: func(ctx context.Context, c faultstore.Call) error {
			if err := f.inject(ctx, c.Method, c.Method+" "+c.Box.String(), AnyStorageMethod); !errors.Is(err, ErrNoRows) {
				return err
			}
			return nil
		},
		Accept: func(ctx context.Context, m faultstore.Member, recs Records) (Records, error) {
			for _, rec := range recs {
				if err := f.On("Accept " + string(rec.Body)); err != nil {
					return nil, err
				}
			}
			return m.Accept(ctx, recs...)
		},
		Due: func(ctx context.Context, m faultstore.Member, q storage.Query) (Records, time.Duration, error) {
			if errors.Is(f.On("Due"), ErrNoRows) {
				return nil, -1, nil
			}
			return m.Due(ctx, q)
		},
	})
}

// Records shortens the signatures of storage hooks.
type Records = []*storage.Record

// migratingStore has a Migrate method, which memstore lacks.
type migratingStore struct{ *memstore.Store }

func (migratingStore) Migrate(ctx context.Context) error { return ctx.Err() }

// FaultyQueue is a transport whose methods fail as set in Faults.
type FaultyQueue struct {
	*memqueue.Queue

	Faults *Faults
}

// Check calls the queue unless a fault is set.
func (q FaultyQueue) Check(ctx context.Context) error {
	if err := q.Faults.inject(ctx, "Transport.Check"); err != nil {
		return err
	}
	return q.Queue.Check(ctx)
}

// Declare calls the queue unless a fault is set.
func (q FaultyQueue) Declare(ctx context.Context, src transport.Source) error {
	if err := q.Faults.inject(ctx, "Declare"); err != nil {
		return err
	}
	return q.Queue.Declare(ctx, src)
}

// Send calls the queue unless a fault is set.
func (q FaultyQueue) Send(ctx context.Context, msgs []*transport.Message) []error {
	if err := q.Faults.inject(ctx, "Send"); err != nil {
		return slices.Repeat([]error{err}, len(msgs))
	}
	return q.Queue.Send(ctx, msgs)
}

// Receive calls the queue unless a fault is set.
func (q FaultyQueue) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if err := q.Faults.On("Receive"); err != nil {
		return err
	}
	return q.Queue.Receive(ctx, src, func(ctx context.Context, batch []transport.Delivery) {
		wrapped := make([]transport.Delivery, len(batch))
		for i, d := range batch {
			wrapped[i] = faultyDelivery{d, q.Faults}
		}
		deliver(ctx, wrapped)
	})
}

type faultyDelivery struct {
	transport.Delivery

	f *Faults
}

func (d faultyDelivery) Ack() error {
	if err := d.f.On("Ack"); err != nil {
		return err
	}
	return d.Delivery.Ack()
}

// WithFaults returns another bus on the same adapters, whose calls can be made to fail.
func (r *Rig) WithFaults(t *testing.T, opts cap.Options, subs ...subscribe.Subscription) (*Rig, *Faults) {
	t.Helper()
	f := &Faults{}
	if opts.Storage == nil {
		opts.Storage = migratingStore{r.Store}
	}
	opts.Storage = f.Wrap(opts.Storage)
	opts.Transport = FaultyQueue{r.Queue, f}
	return r.Again(t, opts, subs...), f
}
