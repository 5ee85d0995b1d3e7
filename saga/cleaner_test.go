package saga_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// crowdedStore lists the failed rows of a subscription as if those of others filled the first pages.
type crowdedStore struct {
	*memstore.Store

	emptyPages int64
	pages      atomic.Int64
}

func (s *crowdedStore) Unwrap() storage.Storage { return s.Store }

func (s *crowdedStore) List(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
	if f.Subscriber != "unbook" || len(f.States) != 1 || f.States[0] != storage.StateFailed {
		return s.Store.List(ctx, f, p)
	}
	s.pages.Add(1)
	if p.After < s.emptyPages {
		return storage.Listing{Next: p.After + 1}, nil
	}
	p.After = 0
	return s.Store.List(ctx, f, p)
}

func TestTheCleanerReadsTwoPagesInARoundAndReachesTheLast(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const interval = time.Minute
		store := &crowdedStore{Store: memstore.New(memstore.Config{}), emptyPages: 20}
		var fixed atomic.Bool
		same := func(s string) string { return s }
		def := saga.Definition[string]{Name: "trip", Steps: []saga.Step[string]{
			{Name: "book", Action: saga.Send("book", same), Compensate: saga.Send("unbook", same)},
			{Name: "pay", Action: saga.Send("pay", same)},
		}}
		bus := captest.NewWith(t, func(o *cap.Options) {
			o.Storage = store
			o.CollectorCleaningInterval = interval
			o.PollInterval = 5 * time.Second
		}, def.Coordinator(),
			saga.Participant("book", func(context.Context, string) error { return nil }),
			saga.Participant("pay", func(context.Context, string) error { return saga.Refuse("no") }),
			saga.Participant("unbook", func(context.Context, string) error {
				if fixed.Load() {
					return nil
				}
				return subscribe.Reject(errors.New("broken"))
			}))
		op, opErr := bus.Operator()
		_, err := def.Start(t.Context(), bus, cap.NoTx, "1", "")
		if err := errors.Join(opErr, err); err != nil {
			t.Fatal(err)
		}
		wantFailed := func(n int) {
			t.Helper()
			l, err := op.List(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Page{})
			if err != nil || len(l.Messages) != n {
				t.Fatalf("%d commands have failed, want %d: %v", len(l.Messages), n, err)
			}
		}
		time.Sleep(3 * interval)
		before := store.pages.Load()
		time.Sleep(5 * interval)
		if pages := store.pages.Load() - before; pages != 10 {
			t.Errorf("five rounds have read %d pages", pages)
		}
		wantFailed(1)
		fixed.Store(true)
		if r, err := op.RetrySaga(t.Context(), def.Name, "1"); err != nil || r.Refused > 0 {
			t.Fatal(r, err)
		}
		time.Sleep(time.Duration(store.emptyPages) * interval)
		wantFailed(0)
	})
}
