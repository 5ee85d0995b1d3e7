package memstore

import (
	"context"

	"github.com/capbus/gocap/storage"
)

// Relabel implements storage.Member.
func (m *member) Relabel(ctx context.Context, labels ...storage.Label) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	m.s.mu.Lock()
	defer m.s.mu.Unlock()
	for _, label := range labels {
		r := m.t.rows[label.ID]
		if r == nil || r.Owner != m.number || r.Final {
			continue
		}
		m.t.remove(r)
		r.Subscriber = label.Subscriber
		r.Key = label.Key
		r.Owner = 0
		if isDuplicate := m.t.keys[r.key()] != nil; !isDuplicate {
			m.t.insert(r)
		}
	}
	return nil
}
