package gormstore

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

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
	parts := [][]int64{nil}
	if p.Needed != nil {
		checked, err := s.extendNeeded(ctx, p)
		if err != nil || len(checked) == 0 {
			return 0, err
		}
		parts = slices.Collect(slices.Chunk(checked, dialect.MaxRows))
	}
	err = s.inOne(ctx, len(parts) == 1, func(ctx context.Context, tx dialect.Conn) error {
		deleted = 0
		for _, among := range parts {
			n, err := s.d.Purge(ctx, tx, p, among)
			if err != nil {
				return err
			}
			deleted += n
		}
		return nil
	})
	return deleted, err
}

// extendNeeded applies p.Needed to a batch, and returns the seqs of its rows. Only those may be deleted, because
// another instance's purge could bring unchecked rows into a second reading of the batch.
func (s *Store) extendNeeded(ctx context.Context, p storage.Purge) (checked []int64, _ error) {
	expired, err := inspect(ctx, s, p.Box, p.Limit, func() (expired []storage.SentID, err error) {
		checked = nil
		err = s.operatorSQL(p.Box).ExpiredBatch(p).Each(ctx, s.own, func(rows *sql.Rows) error {
			var seq int64
			var id, topic sql.RawBytes
			var isGiven bool
			if err := rows.Scan(&seq, &id, &topic, &isGiven); err != nil {
				return err
			}
			checked = append(checked, seq)
			if isGiven {
				expired = append(expired, storage.SentID{ID: storage.ID(id), Topic: string(topic)})
			}
			return nil
		})
		return expired, err
	})
	if err != nil {
		return nil, err
	}
	needed, err := givenid.Needed(ctx, p, expired)
	if err != nil {
		return nil, err
	}
	return checked, dialect.Batches(needed, dialect.MaxRows, func(ids []storage.ID) error {
		return s.inOne(ctx, true, func(ctx context.Context, tx dialect.Conn) error {
			o := s.operatorSQL(p.Box)
			set, where := o.Extend(ids, p.Extension)
			return o.Change(ctx, tx, set, ids, where, dialect.IDSet{})
		})
	})
}
