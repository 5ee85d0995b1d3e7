package gormstore

import (
	"context"
	"database/sql"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// leaseWatch times unchanged heartbeats with the local monotonic clock, so that a
// lease still expires if the database's clock is set back.
type leaseWatch struct {
	mu   sync.Mutex
	seen map[int64]observation
}

type observation struct {
	beat  int64
	since time.Time
}

// expired returns the heartbeats, read between the two moments, that have run
// out by either clock, and remembers the others.
func (w *leaseWatch) expired(beats []dialect.Heartbeat, before, after time.Time) []dialect.Heartbeat {
	w.mu.Lock()
	defer w.mu.Unlock()
	seen := make(map[int64]observation, len(beats))
	var out []dialect.Heartbeat
	for _, b := range beats {
		s, known := w.seen[b.Owner]
		if !known || s.beat != b.At {
			s = observation{beat: b.At, since: after}
		}
		seen[b.Owner] = s
		if b.Expired || before.Sub(s.since) > dialect.Micros(b.Lease) {
			out = append(out, b)
		}
	}
	w.seen = seen
	return out
}

// expiredLeases returns the expired leases of other members, or storage.ErrLost if the
// caller's own has ended or expired.
func (s *Store) expiredLeases(ctx context.Context, q dialect.Querier, own int64) ([]dialect.Heartbeat, error) {
	before := time.Now()
	beats, err := s.heartbeats(ctx, q)
	if err != nil {
		return nil, err
	}
	return s.checkLeases(beats, own, before, time.Now())
}

// checkLeases is expiredLeases for heartbeats read between before and after.
func (s *Store) checkLeases(beats []dialect.Heartbeat, own int64, before, after time.Time) ([]dialect.Heartbeat, error) {
	i := slices.IndexFunc(beats, func(b dialect.Heartbeat) bool { return b.Owner == own })
	if i < 0 || beats[i].Expired {
		return nil, storage.ErrLost
	}
	return s.watch.expired(slices.Delete(beats, i, i+1), before, after), nil
}

func (s *Store) heartbeats(ctx context.Context, q dialect.Querier) ([]dialect.Heartbeat, error) {
	var beats []dialect.Heartbeat
	err := s.d.Heartbeats().Each(ctx, q, func(rows *sql.Rows) error {
		var b dialect.Heartbeat
		err := rows.Scan(&b.Owner, &b.At, &b.Lease, &b.Expired)
		beats = append(beats, b)
		return err
	})
	return beats, err
}

// declareDead ends instances whose leases have expired.
func (s *Store) declareDead(ctx context.Context, expired []dialect.Heartbeat) error {
	for _, b := range expired {
		if _, err := s.execOne(ctx, s.d.DeclareDead(b)); err != nil {
			return err
		}
	}
	return nil
}

// purgeInstances deletes by key, because a scanning DELETE on MySQL would wait for an
// unfinished Join while it holds locks on the rows of live instances.
func (s *Store) purgeInstances(ctx context.Context) error {
	var old []int64
	err := s.retryTransient(ctx, func() (err error) {
		old, err = dialect.ReadAll[int64](ctx, s.reads, s.d.OldInstances())
		return err
	})
	if err != nil {
		return err
	}
	return dialect.Batches(old, dialect.MaxRows, func(part []int64) error {
		_, err := s.execOne(ctx, s.d.DeleteInstances(part))
		return err
	})
}

// ending is the state of an owner. It is zero if the heartbeat was purged.
type ending struct{ live, died bool }

func (s *Store) endings(ctx context.Context, q dialect.Querier, numbers []int64) (map[int64]ending, error) {
	found := make(map[int64]ending, len(numbers))
	err := dialect.Batches(numbers, dialect.MaxRows, func(part []int64) error {
		return s.d.OwnerStates(part).Each(ctx, q, func(rows *sql.Rows) error {
			var n int64
			var e ending
			err := rows.Scan(&n, &e.live, &e.died)
			found[n] = e
			return err
		})
	})
	return found, err
}
