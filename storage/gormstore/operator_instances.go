package gormstore

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/capbus/gocap/storage"
)

var _ storage.InstanceLister = (*Store)(nil)

// Instances implements storage.InstanceLister.
func (s *Store) Instances(ctx context.Context, b storage.Box, version string) ([]storage.Instance, error) {
	live, err := inspect(ctx, s, b, 1, func() (live []storage.Instance, err error) {
		err = s.operating(b).liveInstances(version).each(ctx, s.reader, func(rows *sql.Rows) error {
			in := storage.Instance{Box: b, Version: version}
			var lease int64
			err := rows.Scan(&in.Transport, &in.Destination, &lease)
			in.Lease = micros(lease)
			live = append(live, in)
			return err
		})
		return live, err
	})
	if err != nil {
		return nil, fmt.Errorf("gormstore: list instances: %w", err)
	}
	return live, nil
}
