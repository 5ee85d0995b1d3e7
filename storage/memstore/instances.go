package memstore

import (
	"context"
	"slices"

	"github.com/capbus/gocap/storage"
)

// Instances implements storage.Inspector.
func (s *Store) Instances(ctx context.Context, b storage.Box, version string) ([]storage.Instance, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var live []storage.Instance
	for _, m := range s.members {
		if m.in.Box == b && (version == "" || m.in.Version == version) && !m.ended && s.now() < m.until {
			in := m.in
			in.Number = m.number
			live = append(live, in)
		}
	}
	return live, nil
}

// Subscribers implements storage.Inspector. It reads every row of the inbox.
func (s *Store) Subscribers(ctx context.Context, version, group string) (names []string, _ error) {
	t, err := s.inspected(ctx, storage.Inbox, 1)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range t.rows {
		if r.Version == version && r.Group == group && r.Subscriber != "" && !slices.Contains(names, r.Subscriber) {
			names = append(names, r.Subscriber)
		}
	}
	return names, nil
}
