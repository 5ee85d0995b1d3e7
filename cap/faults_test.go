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
)

// faults makes methods of a storage and a transport fail, by name.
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

func (f *faults) do(ctx context.Context, method string, call func(context.Context) error) error {
	err := f.on(method)
	if errors.Is(err, errSilent) {
		<-ctx.Done()
	}
	if err != nil {
		return err
	}
	return call(ctx)
}

func inject[T any](ctx context.Context, f *faults, method string, call func() (T, error)) (v T, err error) {
	err = f.do(ctx, method, func(context.Context) (err error) {
		v, err = call()
		return err
	})
	return v, err
}

type faultyStore struct {
	*memstore.Store

	f *faults
}

func (s faultyStore) Check(ctx context.Context) error {
	return s.f.do(ctx, "Storage.Check", s.Store.Check)
}

func (s faultyStore) Migrate(ctx context.Context) error {
	return s.f.do(ctx, "Migrate", s.Store.Check)
}

func (s faultyStore) Purge(ctx context.Context, p storage.Purge) (int, error) {
	return inject(ctx, s.f, "Purge", func() (int, error) { return s.Store.Purge(ctx, p) })
}

func (s faultyStore) List(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
	return inject(ctx, s.f, "List", func() (storage.Listing, error) { return s.Store.List(ctx, f, p) })
}

func (s faultyStore) Begin(ctx context.Context) (storage.Tx, error) {
	tx, err := inject(ctx, s.f, "Begin", func() (storage.Tx, error) { return s.Store.Begin(ctx) })
	return faultyTx{tx, s.f}, err
}

func (s faultyStore) Join(ctx context.Context, in storage.Instance) (storage.Member, error) {
	m, err := inject(ctx, s.f, "Join", func() (storage.Member, error) { return s.Store.Join(ctx, in) })
	return faultyMember{m, s.f}, err
}

type faultyTx struct {
	storage.Tx

	f *faults
}

func (tx faultyTx) Settle(ctx context.Context, m storage.Member, o storage.Outcome) error {
	return tx.f.do(ctx, "Tx.Settle", func(ctx context.Context) error { return tx.Tx.Settle(ctx, m.(faultyMember).Member, o) })
}

func (tx faultyTx) Commit() error {
	if err := tx.f.on("Commit"); err != nil {
		return err
	}
	return tx.Tx.Commit()
}

type faultyMember struct {
	storage.Member

	f *faults
}

type records = []*storage.Record

func (m faultyMember) Beat(ctx context.Context) error  { return m.f.do(ctx, "Beat", m.Member.Beat) }
func (m faultyMember) Leave(ctx context.Context) error { return m.f.do(ctx, "Leave", m.Member.Leave) }

func (m faultyMember) Accept(ctx context.Context, recs ...*storage.Record) (records, error) {
	for _, rec := range recs {
		if err := m.f.on("Accept " + string(rec.Body)); err != nil {
			return nil, err
		}
	}
	return inject(ctx, m.f, "Accept", func() (records, error) { return m.Member.Accept(ctx, recs...) })
}

func (m faultyMember) Due(ctx context.Context, q storage.Query) (recs records, next time.Duration, err error) {
	err = m.f.do(ctx, "Due", func(ctx context.Context) (err error) {
		recs, next, err = m.Member.Due(ctx, q)
		return err
	})
	if errors.Is(err, errNoRows) {
		return nil, -1, nil
	}
	return recs, next, err
}

// errNoRows makes Due succeed without returning the rows that are due.
var errNoRows = errors.New("no rows")

func (m faultyMember) TakeOver(ctx context.Context, q storage.Query) (records, error) {
	return inject(ctx, m.f, "TakeOver", func() (records, error) { return m.Member.TakeOver(ctx, q) })
}

func (m faultyMember) Heads(ctx context.Context, q storage.HeadQuery) ([]storage.Head, error) {
	return inject(ctx, m.f, "Heads", func() ([]storage.Head, error) { return m.Member.Heads(ctx, q) })
}

func (m faultyMember) Claim(ctx context.Context, recs ...*storage.Record) (records, error) {
	return inject(ctx, m.f, "Claim", func() (records, error) { return m.Member.Claim(ctx, recs...) })
}

func (m faultyMember) Settle(ctx context.Context, outcomes ...storage.Outcome) ([]storage.ID, error) {
	return inject(ctx, m.f, "Settle", func() ([]storage.ID, error) { return m.Member.Settle(ctx, outcomes...) })
}

func (m faultyMember) Unmatched(ctx context.Context, groups []string, after int64, limit int) (records, error) {
	return inject(ctx, m.f, "Unmatched", func() (records, error) { return m.Member.Unmatched(ctx, groups, after, limit) })
}

func (m faultyMember) Split(ctx context.Context, row *storage.Record, into ...*storage.Record) (records, error) {
	return inject(ctx, m.f, "Split", func() (records, error) { return m.Member.Split(ctx, row, into...) })
}

type faultyQueue struct {
	*memqueue.Queue

	f *faults
}

func (q faultyQueue) Check(ctx context.Context) error {
	return q.f.do(ctx, "Transport.Check", q.Queue.Check)
}

func (q faultyQueue) Declare(ctx context.Context, src transport.Source) error {
	return q.f.do(ctx, "Declare", func(ctx context.Context) error { return q.Queue.Declare(ctx, src) })
}

func (q faultyQueue) Send(ctx context.Context, msgs []*transport.Message) []error {
	errs, err := inject(ctx, q.f, "Send", func() ([]error, error) { return q.Queue.Send(ctx, msgs), nil })
	if err != nil {
		return slices.Repeat([]error{err}, len(msgs))
	}
	return errs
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
	opts.Storage, opts.Transport = faultyStore{r.store, f}, faultyQueue{r.queue, f}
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
