package gormstore

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/givenid"
)

// Purge implements storage.Storage.
func (s *Store) Purge(ctx context.Context, p storage.Purge) (int, error) {
	if s.err != nil {
		return 0, s.err
	}
	if p.Limit < 1 {
		return 0, fmt.Errorf("gormstore: purge %s: limit %d is not positive", p.Box, p.Limit)
	}
	deleted, err := s.purgeRows(ctx, p)
	if err == nil {
		err = s.purgeInstances(ctx)
	}
	if err == nil && p.Box == storage.Inbox && deleted < int64(p.Limit) {
		err = s.purgeMetadata(ctx, p.Limit)
	}
	if d, ok := s.d.(dialect.Chunker); ok && err == nil && p.Box == storage.Inbox && deleted < int64(p.Limit) {
		err = s.retryTransient(ctx, func() error { return d.PurgeChunks(ctx, s.own) })
	}
	if err != nil {
		return 0, fmt.Errorf("gormstore: purge %s: %w", p.Box, err)
	}
	return int(deleted), nil
}

// purgeRows deletes a batch of messages.
func (s *Store) purgeRows(ctx context.Context, p storage.Purge) (deleted int64, err error) {
	var until sql.NullInt64
	if p.Needed != nil {
		if until, err = s.extendNeeded(ctx, p); err != nil || !until.Valid {
			return 0, err
		}
	}
	err = s.inOne(ctx, true, func(ctx context.Context, tx dialect.Conn) (err error) {
		deleted, err = s.d.Purge(ctx, tx, p, until)
		return err
	})
	return deleted, err
}

// extendNeeded applies p.Needed to a batch, and to the rows that have expired together with its last one. It returns
// that time in microseconds, or NULL if no row has expired. So another instance's purge cannot bring unchecked rows into the batch.
func (s *Store) extendNeeded(ctx context.Context, p storage.Purge) (until sql.NullInt64, _ error) {
	expired, err := inspect(ctx, s, p.Box, p.Limit, func() (expired []storage.SentID, err error) {
		err = s.operatorSQL(p.Box).LastExpiry(p).Each(ctx, s.own, func(rows *sql.Rows) error { return rows.Scan(&until) })
		if err != nil || !until.Valid {
			return nil, err
		}
		err = s.operatorSQL(p.Box).ExpiredGivenIDs(p.Version, until.Int64).Each(ctx, s.own, func(rows *sql.Rows) error {
			var id []byte
			var topic string
			if err := rows.Scan(&id, &topic); err != nil {
				return err
			}
			expired = append(expired, storage.SentID{ID: storage.ID(id), Topic: topic})
			return nil
		})
		return expired, err
	})
	if err != nil {
		return until, err
	}
	needed, err := givenid.Needed(ctx, p, expired)
	if err != nil {
		return until, err
	}
	return until, dialect.Batches(needed, dialect.MaxRows, func(ids []storage.ID) error {
		return s.inOne(ctx, true, func(ctx context.Context, tx dialect.Conn) error {
			o := s.operatorSQL(p.Box)
			set, where := o.Extend(ids, p.Extension)
			return o.Change(ctx, tx, set, ids, where, dialect.IDSet{})
		})
	})
}
