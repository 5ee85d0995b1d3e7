package cap_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

var (
	errInjected = errors.New("injected fault")
	// errSilent makes a method block until its context ends.
	errSilent = fmt.Errorf("%w: %w", errInjected, transport.ErrUnavailable)
	// errTimesOut makes a method block until its context ends, and return the error of that.
	errTimesOut = errors.New("times out")
	// errNoRows makes Due succeed without returning the rows that are due.
	errNoRows = errors.New("no rows")
)

// Special names for faults.set.
const (
	anyStorageMethod = "*"
	joinInbox        = "Join received" // the outbox has joined before
)

// faults makes methods of a storage and a transport fail, by name. The names of the storage's
// methods are those of faultstore.Call, optionally followed by a table, as in joinInbox.
type faults struct{ methods sync.Map }

func (f *faults) set(err error, methods ...string) {
	for _, m := range methods {
		f.methods.Store(m, err)
	}
}

func (f *faults) clear() { f.methods.Clear() }

func (f *faults) on(method string) error {
	v, _ := f.methods.Load(method)
	err, _ := v.(error)
	return err
}

// inject returns the error that is set for the first of the names that has one.
func (f *faults) inject(ctx context.Context, names ...string) error {
	for _, name := range names {
		switch err := f.on(name); {
		case errors.Is(err, errSilent):
			<-ctx.Done()
			return err
		case errors.Is(err, errTimesOut):
			<-ctx.Done()
			return ctx.Err()
		case err != nil:
			return err
		}
	}
	return nil
}

// wrap returns a storage whose methods fail as set. "Accept " followed by a body fails the
// batches that contain that body.
func (f *faults) wrap(s storage.Storage) storage.Storage {
	return faultstore.Wrap(s, faultstore.Hooks{
		Before: func(ctx context.Context, c faultstore.Call) error {
			if err := f.inject(ctx, c.Method, c.Method+" "+c.Box.String(), anyStorageMethod); !errors.Is(err, errNoRows) {
				return err
			}
			return nil
		},
		Accept: func(ctx context.Context, m faultstore.Member, recs records) (records, error) {
			for _, rec := range recs {
				if err := f.on("Accept " + string(rec.Body)); err != nil {
					return nil, err
				}
			}
			return m.Accept(ctx, recs...)
		},
		Due: func(ctx context.Context, m faultstore.Member, q storage.Query) (records, time.Duration, error) {
			if errors.Is(f.on("Due"), errNoRows) {
				return nil, -1, nil
			}
			return m.Due(ctx, q)
		},
	})
}

type records = []*storage.Record

// migratingStore has a Migrate method, which memstore lacks.
type migratingStore struct{ *memstore.Store }

func (migratingStore) Migrate(ctx context.Context) error { return ctx.Err() }

type faultyQueue struct {
	*memqueue.Queue

	f *faults
}

func (q faultyQueue) Check(ctx context.Context) error {
	if err := q.f.inject(ctx, "Transport.Check"); err != nil {
		return err
	}
	return q.Queue.Check(ctx)
}

func (q faultyQueue) Declare(ctx context.Context, src transport.Source) error {
	if err := q.f.inject(ctx, "Declare"); err != nil {
		return err
	}
	return q.Queue.Declare(ctx, src)
}

func (q faultyQueue) Send(ctx context.Context, msgs []*transport.Message) []error {
	if err := q.f.inject(ctx, "Send"); err != nil {
		return slices.Repeat([]error{err}, len(msgs))
	}
	return q.Queue.Send(ctx, msgs)
}

func (q faultyQueue) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if err := q.f.on("Receive"); err != nil {
		return err
	}
	return q.Queue.Receive(ctx, src, func(ctx context.Context, batch []transport.Delivery) {
		wrapped := make([]transport.Delivery, len(batch))
		for i, d := range batch {
			wrapped[i] = faultyDelivery{d, q.f}
		}
		deliver(ctx, wrapped)
	})
}

type faultyDelivery struct {
	transport.Delivery

	f *faults
}

func (d faultyDelivery) Ack() error {
	if err := d.f.on("Ack"); err != nil {
		return err
	}
	return d.Delivery.Ack()
}

// withFaults returns another bus on the same adapters, whose calls can be made to fail.
func (r *rig) withFaults(t *testing.T, opts cap.Options, subs ...subscribe.Subscription) (*rig, *faults) {
	t.Helper()
	f := &faults{}
	if opts.Storage == nil {
		opts.Storage = migratingStore{r.store}
	}
	opts.Storage, opts.Transport = f.wrap(opts.Storage), faultyQueue{r.queue, f}
	return r.again(t, opts, subs...), f
}

func (b *lockedBuffer) logger() *slog.Logger { return slog.New(slog.NewTextHandler(b, nil)) }

func (b *lockedBuffer) has(parts ...string) bool {
	return anyHas(strings.Split(b.String(), "\n"), parts...)
}

// anyHas reports whether one of the lines contains all parts.
func anyHas(lines []string, parts ...string) bool {
	return slices.ContainsFunc(lines, func(line string) bool {
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) })
	})
}
