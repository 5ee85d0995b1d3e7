package bustest

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/sqltx/pool/txlimit"
	"github.com/capbus/gocap/storage/memstore"
)

const poolSlots = 3

// pooledStore has the budget of transactions that a SQL store has, and keeps no pointer to it.
type pooledStore struct {
	*memstore.Store
	txlimit.Pool
}

func newPooledStore() *pooledStore {
	store := memstore.New(memstore.Config{})
	return &pooledStore{store, txlimit.NewPool(store, func() txlimit.Usage { return txlimit.Usage{Limit: poolSlots + 1} })}
}

func (*pooledStore) MaxTx() int { return poolSlots }

// publisher returns a bus that is not started.
func (s *service) publisher(store *pooledStore) *cap.Bus {
	s.Helper()
	bus, err := cap.New(cap.Options{Storage: store})
	s.must(err)
	return bus
}

// takeFreeSlots returns how many slots it has taken.
func takeFreeSlots(store *pooledStore, class txlimit.Class) int {
	slots := txlimit.Of(store)
	for n := 0; ; n++ {
		if _, entered := slots.TryEnter(class); !entered {
			return n
		}
	}
}

func emptyTx(context.Context, cap.Tx) error { return nil }

func TestStopEndsTheHoldOnConnections(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		store := newPooledStore()
		bus := s.start(func(o *cap.Options) { o.Storage = store })
		hold := &txlimit.Of(store).Hold
		waiting, _ := hold.Queue(s.Context())
		_, done := hold.Queue(s.Context())
		pass(txlimit.MaxHold)
		done(true)

		s.must(bus.Stop(s.Context()))
		if left := hold.Left(); left > 0 {
			s.Errorf("connections are kept for another %s", left)
		}
		s.wantError(waiting.Err(), context.Canceled)
	})
}

func TestJoinTxBeforeStartIsRememberedAfterAGarbageCollection(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		store := newPooledStore()
		bus := s.publisher(store)
		s.must(bus.JoinTx(s.Context(), emptyTx))
		runtime.GC()
		if got := takeFreeSlots(store, txlimit.Handler); got != poolSlots-1 {
			s.Errorf("handlers get %d of %d slots, want one to be left for JoinTx", got, poolSlots)
		}
		runtime.KeepAlive(bus)
	})
}

// atDepth calls f below that many further stack frames.
func atDepth(frames int, f func() error) error {
	if frames == 0 {
		return f()
	}
	return atDepth(frames-1, f)
}

func TestNestedJoinTxWaitsForNoSecondSlot(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		store := newPooledStore()
		outer := s.publisher(store)
		inner := s.publisher(store)
		outside, cancel := context.WithTimeout(s.Context(), time.Second)
		defer cancel()
		s.must(outer.JoinTx(outside, func(context.Context, cap.Tx) error {
			takeFreeSlots(store, txlimit.Request)
			if err := atDepth(200, func() error { return inner.JoinTx(outside, emptyTx) }); err != nil {
				return err
			}
			return inner.JoinTx(outside, func(ctx context.Context, _ cap.Tx) error {
				return inner.InTx(cap.ContextWithTx(ctx, cap.NoTx), emptyTx)
			})
		}))
	})
}

// Otherwise such calls could take all connections, and then wait for one more to write with NoTx.
func TestJoinTxWaitsForASlotInATransactionOfAnotherPool(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		full := newPooledStore()
		inner := s.publisher(full)
		s.must(inner.JoinTx(s.Context(), emptyTx)) // a transaction that has ended must not count either
		takeFreeSlots(full, txlimit.Request)
		outside, cancel := context.WithTimeout(s.Context(), time.Second)
		defer cancel()
		err := s.publisher(newPooledStore()).JoinTx(outside, func(context.Context, cap.Tx) error { return inner.JoinTx(outside, emptyTx) })
		s.wantError(err, context.DeadlineExceeded)
	})
}
