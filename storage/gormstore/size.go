package gormstore

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// maxReadable is the largest row that PostgreSQL can return to every driver: as
// text it takes twice its size, and a reply holds 1 GB.
const maxReadable = 500 << 20

// insertRows inserts inbox rows with all their content, or fails. A row above
// MaxBytes always comes alone.
func (s *Store) insertRows(ctx context.Context, tx dialect.Conn, rows []dialect.InboxRow, inserted dialect.IDSet) error {
	if size, limit := dialect.Size(rows[0].Record), s.d.MaxBytes(); limit > 0 && size > limit {
		if d, ok := s.d.(dialect.Chunker); ok {
			return d.InsertLarge(ctx, tx, rows[0], inserted)
		}
		if size > maxReadable {
			return fmt.Errorf("%w: message %q has %d bytes, the limit is %d", storage.ErrUnstorable, rows[0].ShortID, size, maxReadable)
		}
	}
	return s.d.InsertInbox(ctx, tx, rows, inserted)
}

// inBatches calls f with parts that fit into one statement each.
func (s *Store) inBatches(recs []*storage.Record, f func(part []*storage.Record) error) error {
	for len(recs) > 0 {
		n := s.batchLen(recs)
		if err := f(recs[:n]); err != nil {
			return err
		}
		recs = recs[n:]
	}
	return nil
}

// batchLen is how many of the first records go into one statement; at least one.
func (s *Store) batchLen(recs []*storage.Record) int {
	return statementLen(recs, s.d.MaxBytes(), dialect.Size)
}

// statementLen returns how many of the first records fit into one statement of limit bytes, and at least one. A limit of 0
// allows any size.
func statementLen[T any](recs []T, limit int, size func(T) int) int {
	sum := 0
	for i, r := range recs[:min(len(recs), dialect.MaxRows)] {
		if sum += size(r); limit > 0 && sum > limit && i > 0 {
			return i
		}
	}
	return min(len(recs), dialect.MaxRows)
}

// fits rejects an oversized record before the server can close the caller's
// connection.
func (s *Store) fits(recs []*storage.Record) error {
	for _, r := range recs {
		if limit := s.d.MaxBytes(); limit > 0 && dialect.Size(r) > limit {
			return fmt.Errorf("message %s of %d bytes exceeds the server's size limit (%s)", r.ID, len(r.Headers)+len(r.Body), s.d.SizeHint())
		}
	}
	return nil
}
