package memstore

import (
	"context"

	"github.com/capbus/gocap/storage"
)

var _ storage.InstanceLister = (*Store)(nil)

// Instances implements storage.InstanceLister.
func (s *Store) Instances(ctx context.Context, b storage.Box, version string) ([]storage.Instance, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var live []storage.Instance
	for _, m := range s.members {
		if m.in.Box == b && (version == "" || m.in.Version == version) && !m.ended && s.now() < m.until {
			live = append(live, m.in)
		}
	}
	return live, nil
}
