package gormstore

import (
	"context"
	"database/sql"
	"time"

	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// expiredLeases returns the expired leases of other members, or storage.ErrLost if the
// caller's own has ended or expired.
func (s *Store) expiredLeases(ctx context.Context, q dialect.Querier, own int64) ([]dialect.Heartbeat, error) {
	before := time.Now()
	beats, err := s.heartbeats(ctx, q)
	if err != nil {
		return nil, err
	}
	return s.watch.Check(beats, own, before, time.Now())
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
