package memstore

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/givenid"
)

// Purge implements storage.Storage.
func (s *Store) Purge(ctx context.Context, p storage.Purge) (int, error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	if p.Limit < 1 {
		return 0, fmt.Errorf("memstore: purge: limit %d is below 1", p.Limit)
	}
	t, err := s.table(p.Box)
	if err != nil {
		return 0, err
	}
	batch, given := s.expired(t, p)
	needed, err := givenid.Needed(ctx, p, given)
	if err != nil {
		return 0, fmt.Errorf("memstore: purge: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	deleted := 0
	for _, r := range batch {
		hasChanged := t.rows[r.ID] != r || !r.Final || r.open || r.expires > now
		switch {
		case hasChanged:
		case slices.Contains(needed, r.ID):
			t.unindex(r)
			r.expires = plus(now, p.Extension)
			t.index(r)
		default:
			t.remove(r)
			deleted++
		}
	}
	t.shrink()
	maps.DeleteFunc(s.entries, func(_ entryKey, e entry) bool { return e.expired(now) })
	for number, m := range s.members {
		if m.ended && now-m.endedAt > heartbeatKept {
			delete(s.members, number)
		}
	}
	return deleted, nil
}

// expired returns the rows that p selects, and those of them that were sent with a given id.
func (s *Store) expired(t *table, p storage.Purge) (batch []*row, given []storage.SentID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	from := start
	if len(p.Except) > 0 {
		from.at = now - p.Within
	}
	for len(batch) < p.Limit {
		n := t.expiring[p.Version].behind(from)
		if n == nil || n.at > now-p.Grace {
			break
		}
		from = n.pos
		if slices.Contains(p.Except, n.row.Group) {
			continue
		}
		batch = append(batch, n.row)
		if n.row.Status == storage.Succeeded && wire.HasGivenID(n.row.Headers) {
			given = append(given, storage.SentID{ID: n.row.ID, Topic: n.row.Topic})
		}
	}
	return batch, given
}
