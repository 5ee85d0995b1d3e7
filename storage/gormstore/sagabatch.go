package gormstore

import (
	"context"
	"database/sql"

	"github.com/capbus/gocap/internal/bridge/sagabatch"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

var _ sagabatch.Provider = (*Store)(nil)

// SagaBatches is for package saga; applications have no use for it.
func (s *Store) SagaBatches(outer storage.SagaStore) sagabatch.Store {
	if outer != storage.SagaStore(s) {
		return nil
	}
	if d, ok := s.d.(dialect.SagaBatcher); ok {
		return sagaBatches{s, d}
	}
	return sagabatch.OneByOne{Sagas: s} // SQLite
}

type sagaBatches struct {
	s *Store
	d dialect.SagaBatcher
}

func (b sagaBatches) LockSagas(ctx context.Context, tx storage.Tx, name string, ids []string) (map[string][]byte, error) {
	contents := make(map[string][]byte, len(ids))
	return contents, b.s.inSagaTx(ctx, tx.Value(), func(ctx context.Context, tx dialect.Conn) error {
		return dialect.Batches(ids, dialect.MaxRows, func(part []string) error {
			return b.d.LockSagas(name, part, sagabatch.NoWait(ctx)).Each(ctx, tx, func(rows *sql.Rows) error {
				var id, content []byte
				err := rows.Scan(&id, &content)
				contents[string(id)] = content
				return err
			})
		})
	})
}

func (b sagaBatches) UpdateSagas(ctx context.Context, tx storage.Tx, records []storage.SagaRecord) error {
	return b.s.inSagaTx(ctx, tx.Value(), func(ctx context.Context, tx dialect.Conn) error {
		for len(records) > 0 {
			n := statementLen(records, b.s.d.MaxBytes(), dialect.SagaSize)
			if _, err := b.d.UpdateSagas(records[:n]).Exec(ctx, tx); err != nil {
				return err
			}
			records = records[n:]
		}
		return nil
	})
}
