package gormstore

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/storage"
)

// chunker is a dialect whose statements are too small for some received messages.
type chunker interface {
	// insertLarge is insertInbox for a row above maxBytes. It needs a transaction.
	insertLarge(ctx context.Context, tx conn, row inboxRow, inserted idSet) error
	// loadChunks completes a record whose content is stored outside its row.
	loadChunks(ctx context.Context, db querier, rec *storage.Record) error
	// purgeChunks deletes content whose rows are gone.
	purgeChunks(ctx context.Context, db conn) error
}

// maxReadable is the largest row that PostgreSQL can return to every driver: as
// text it takes twice its size, and a reply holds 1 GB.
const maxReadable = 500 << 20

// insertRows inserts inbox rows with all their content, or fails. A row above
// maxBytes always comes alone.
func (s *Store) insertRows(ctx context.Context, tx conn, rows []inboxRow, inserted idSet) error {
	if size, limit := weigh(rows[0].Record), s.d.maxBytes(); limit > 0 && size > limit {
		if d, ok := s.d.(chunker); ok {
			return d.insertLarge(ctx, tx, rows[0], inserted)
		}
		if size > maxReadable {
			return fmt.Errorf("%w: message %q has %d bytes, the limit is %d", storage.ErrUnstorable, rows[0].key, size, maxReadable)
		}
	}
	return s.d.insertInbox(ctx, tx, rows, inserted)
}

// loadChunks completes the records read so far.
func (r *reader) loadChunks(ctx context.Context, d chunker, db querier) error {
	for _, rec := range r.recs {
		before := len(rec.Headers) + len(rec.Body)
		if err := d.loadChunks(ctx, db, rec); err != nil {
			return err
		}
		r.bytes += len(rec.Headers) + len(rec.Body) - before
	}
	return nil
}
