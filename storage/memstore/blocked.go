package memstore

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/storage"
)

// BlockedKeys implements storage.Inspector. It examines every key.
func (s *Store) BlockedKeys(ctx context.Context, b storage.Box, version string, most, limit int) (found storage.BlockedKeys, _ error) {
	_, err := s.table(b)
	if min(most, limit) < 1 {
		err = errLimit
	}
	if err := cmp.Or(ctx.Err(), err); err != nil {
		return found, fmt.Errorf("memstore: blocked keys: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	var blocked []*order
	for queue, keys := range s.boxes(b).keyed {
		if version != "" && queue.version != version {
			continue
		}
		for _, rows := range keys {
			if head := rows.first().row; rows.count > 1 && (head.Status == storage.Failed || head.due > now) {
				blocked = append(blocked, rows)
			}
		}
	}
	slices.SortFunc(blocked, func(a, b *order) int { return cmp.Compare(a.first().seq, b.first().seq) })
	found.Total = len(blocked)
	for _, rows := range blocked[:min(len(blocked), limit)] {
		found.Keys = append(found.Keys, storage.BlockedKey{Head: rows.first().row.ID, Waiting: rows.count - 1})
	}
	return found, nil
}
