package gormstore

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/capbus/gocap/storage"
)

// BlockedKeys implements storage.Inspector.
func (s *Store) BlockedKeys(ctx context.Context, b storage.Box, version string, most, limit int) (storage.BlockedKeys, error) {
	var scanned, total int
	keys, err := inspect(ctx, s, b, min(most, limit), func() (keys []storage.BlockedKey, _ error) {
		in, err := s.d.Ranges(ctx, s.reader, b, version)
		if err != nil {
			return nil, err
		}
		err = s.operatorSQL(b).BlockedKeys(in, most+1, limit).Each(ctx, s.reader, func(rows *sql.Rows) error {
			var id []byte
			var blocked, unfinished int
			err := rows.Scan(&id, &blocked, &unfinished, &scanned, &total)
			if err == nil && blocked == 1 {
				keys = append(keys, storage.BlockedKey{Head: storage.ID(id), Waiting: unfinished - 1})
			}
			return err
		})
		return keys, err
	})
	if err != nil {
		return storage.BlockedKeys{}, fmt.Errorf("gormstore: blocked keys of %s: %w", b, err)
	}
	return storage.BlockedKeys{Keys: keys, Total: total, Partial: scanned > most}, nil
}
