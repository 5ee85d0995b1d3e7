package gormstore

import (
	"context"
	"database/sql"

	"github.com/capbus/gocap/internal/bridge/sagabatch"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

func (s *Store) sagaBatches(outer storage.SagaStore) sagabatch.Store {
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

func (b sagaBatches) LockSaga(ctx context.Context, tx storage.Tx, key storage.SagaKey, ifLocked sagabatch.IfLocked) ([]byte, error) {
	return b.s.lockSaga(ctx, tx, key, ifLocked)
}

func (b sagaBatches) LockSagas(ctx context.Context, tx storage.Tx, name string, ids []string, ifLocked sagabatch.IfLocked) (map[string][]byte, error) {
	contents := make(map[string][]byte, len(ids))
	return contents, b.s.inSagaTx(ctx, tx.Value(), func(ctx context.Context, tx dialect.Conn) error {
		return dialect.Batches(ids, dialect.MaxRows, func(part []string) error {
			return b.d.LockSagas(name, part, ifLocked == sagabatch.MayFail).Each(ctx, tx, func(rows *sql.Rows) error {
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

func (b sagaBatches) ReadDuplicate(ctx context.Context, tx any, key storage.SagaKey) (content []byte, err error) {
	err = b.s.inSagaTx(ctx, tx, func(ctx context.Context, tx dialect.Conn) error {
		found, err := dialect.ReadAll[[]byte](ctx, tx, b.s.sagaSQL().Duplicate(key))
		if len(found) > 0 {
			content = found[0]
		}
		return err
	})
	return content, err
}
