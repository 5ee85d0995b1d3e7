package memstore

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/storage"
)

// Reserve implements storage.Operator.
func (s *Store) Reserve(ctx context.Context, res storage.Reservation, f storage.Filter) error {
	f.Box = res.Box
	f.IDs = nil
	if err := cmp.Or(ctx.Err(), res.Validate(), f.Validate()); err != nil {
		return fmt.Errorf("memstore: reserve: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now, t := s.now(), s.boxes(res.Box)
	for _, wanted := range res.Rows {
		r := t.rows[wanted.ID]
		if r == nil || !r.Final || r.Status != storage.Failed || !s.matches(&f, r) || s.operated(r, now).Refuses(storage.Requeue) != nil {
			continue
		}
		t.change(r, func() {
			r.Key = wanted.Key
			r.Final = false
			r.Owner = 0
			r.open = true
			r.due = s.moment(res.Mark)
		})
	}
	return nil
}

// EndReservation implements storage.Operator.
func (s *Store) EndReservation(ctx context.Context, res storage.Reservation, requeue []storage.ID) (requeued []storage.ID, _ error) {
	if err := cmp.Or(ctx.Err(), res.Validate()); err != nil {
		return nil, fmt.Errorf("memstore: end a reservation: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now, t := s.now(), s.boxes(res.Box)
	for _, reserved := range res.Rows {
		switch r := t.rows[reserved.ID]; {
		case r == nil || r.Final || r.due != s.moment(res.Mark):
		case slices.Contains(requeue, r.ID):
			t.change(r, func() { r.requeue(now) })
			requeued = append(requeued, r.ID)
		default:
			t.change(r, func() {
				r.finish(storage.Failed, now, 0, false)
				r.expires = s.moment(reserved.ExpiresAt)
			})
		}
	}
	return requeued, nil
}
