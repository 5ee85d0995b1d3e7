package mysqlsql

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

var _ dialect.Chunker = (*mysql)(nil)

// A row whose content is in the table of chunks has a reference in place of its
// headers and of its body. A release that knows no chunks fails to decode that
// body, whereas some codecs would accept an empty one.
const (
	chunkPrefix    = "gocap-chunks "
	chunkReference = chunkPrefix + "id=%x headers=%d body=%d"
	erasedLiteral  = "'" + storage.ErasedContent + "'"
)

// InsertLarge inserts the row empty and adds its content piece by piece. The
// server cannot build a value above max_allowed_packet. Up to that size the content
// goes into the row, where every release can read it.
func (d *mysql) InsertLarge(ctx context.Context, tx dialect.Conn, row dialect.InboxRow, inserted dialect.IDSet) error {
	rec, empty := row.Record, *row.Record
	empty.Headers = nil
	empty.Body = nil
	row.Record = &empty
	if err := d.InsertInbox(ctx, tx, []dialect.InboxRow{row}, inserted); err != nil || !inserted[rec.ID] {
		return err
	}
	var err error
	row.Record = rec
	if dialect.Size(rec) <= 2*d.MaxBytes() {
		err = d.fillRow(ctx, tx, rec)
	} else {
		err = d.fillChunks(ctx, tx, row)
	}
	if d.IsBadData(err) {
		// The caller goes on after bad data, and would commit the incomplete row.
		err = fmt.Errorf("%w: %s", storage.ErrUnstorable, err.Error())
	}
	if err != nil {
		return fmt.Errorf("store message %q of %d bytes: %w", row.ShortID, len(rec.Headers)+len(rec.Body), err)
	}
	return nil
}

func (d *mysql) fillRow(ctx context.Context, tx dialect.Conn, rec *storage.Record) error {
	update := "UPDATE " + d.Tables().Received + mysqlByID + " SET "
	extend := func(set string, content []byte) error {
		return dialect.Batches(content, d.MaxBytes(), func(piece []byte) error {
			_, err := tx.ExecContext(ctx, update+set+" WHERE id = ?", piece, rec.ID[:])
			return err
		})
	}
	if err := extend("headers = CONCAT(headers, ?)", rec.Headers); err != nil {
		return err
	}
	if err := extend("body = CONCAT(body, ?)", rec.Body); err != nil {
		return err
	}
	// Outside strict mode, CONCAT drops a result that is too long with only a warning.
	size := len(rec.Headers) + len(rec.Body)
	n, err := dialect.SQL(update+"size = ? WHERE id = ? AND OCTET_LENGTH(headers) + OCTET_LENGTH(body) = ?", size, rec.ID[:], size).Affected(ctx, tx)
	if err == nil && n != 1 {
		return fmt.Errorf("%w: the server truncated it; restart the service if max_allowed_packet was lowered", storage.ErrUnstorable)
	}
	return err
}

func (d *mysql) fillChunks(ctx context.Context, tx dialect.Conn, row dialect.InboxRow) error {
	number := 0
	for _, content := range [][]byte{row.Headers, row.Body} {
		for piece := range slices.Chunk(content, valueBytes(minPacket)) {
			_, err := tx.ExecContext(ctx, "INSERT INTO "+d.Tables().Chunks+" (id, number, version, group_name, message_id, content) VALUES (?,?,?,?,?,?)",
				row.ID[:], number, []byte(row.RowVersion), []byte(row.Group), []byte(row.ShortID), piece)
			if d.noChunks(err) {
				return fmt.Errorf("%w: %w: apply migration 4, chunks, and grant access to its table, or raise max_allowed_packet: %w",
					storage.ErrUnstorable, dialect.ErrSchema, err)
			}
			if err != nil {
				return err
			}
			number++
		}
	}
	reference := fmt.Appendf(nil, chunkReference, row.ID[:], len(row.Headers), len(row.Body))
	_, err := tx.ExecContext(ctx, "UPDATE "+d.Tables().Received+mysqlByID+" SET headers = ?, body = ?, size = ? WHERE id = ?",
		reference, reference, len(row.Headers)+len(row.Body), row.ID[:])
	return err
}

// noChunks reports whether the optional table is missing or closed to this user.
func (d *mysql) noChunks(err error) bool {
	number, _, _ := dberror.MySQL(err)
	return number == mysqlNoTable || number == mysqlTableDenied
}

// LoadChunks leaves the reference in place if chunks are missing. That fails this
// message alone, where an error would fail every read that includes it.
func (d *mysql) LoadChunks(ctx context.Context, db dialect.Querier, rec *storage.Record) error {
	if !bytes.HasPrefix(rec.Headers, []byte(chunkPrefix)) {
		return nil
	}
	var id, content []byte
	var headers, body uint32
	if n, _ := fmt.Sscanf(string(rec.Headers), chunkReference, &id, &headers, &body); n != 3 {
		return nil
	}
	size := int(headers) + int(body)
	err := dialect.SQL("SELECT content FROM "+d.Tables().Chunks+" WHERE id = ? ORDER BY number", id).Each(ctx, db, func(rows *sql.Rows) error {
		if content == nil {
			content = make([]byte, 0, size)
		}
		var piece sql.RawBytes
		err := rows.Scan(&piece)
		content = append(content, piece...)
		return err
	})
	if err != nil && !d.noChunks(err) {
		return err
	}
	if len(content) == size {
		rec.Headers = content[:headers:headers]
		rec.Body = content[headers:]
	}
	return nil
}

// chunkBuilder is a builder whose statements need the table of chunks.
type chunkBuilder struct{ *builder }

func (d *mysql) ChunkBuilder(ctx context.Context, db dialect.Querier) (dialect.Builder, error) {
	w := &builder{d: d, b: storage.Inbox}
	found, err := dialect.ReadAll[int](ctx, db, dialect.SQL("SELECT number FROM "+d.Tables().Chunks+" LIMIT 1"))
	switch {
	case err != nil && !d.noChunks(err):
		return nil, err
	case len(found) == 0:
		return w, nil
	}
	return chunkBuilder{w}, nil
}

// HeadersContain searches each chunk of the headers together with the next, because part can span two.
func (w chunkBuilder) HeadersContain(part []byte) string {
	field := func(name string) string { // of chunkReference
		return "SUBSTRING_INDEX(SUBSTRING_INDEX(LEFT(headers, 100), ' " + name + "=', -1), ' ', 1)"
	}
	chunks := w.d.Tables().Chunks
	remaining := fmt.Sprintf("CAST(%s AS SIGNED) - c.number * %d", field("headers"), valueBytes(minPacket))
	return "IF(" + w.HasPrefix("headers", chunkPrefix) + ", (SELECT 1 FROM " + chunks + " AS c FORCE INDEX (PRIMARY) LEFT JOIN " + chunks +
		" AS n FORCE INDEX (PRIMARY) ON n.id = c.id AND n.number = c.number + 1 WHERE c.id = UNHEX(" + field("id") + ") AND " + remaining + " > 0" +
		" AND INSTR(LEFT(CONCAT(c.content, IFNULL(n.content, '')), " + remaining + "), " + w.Add(part, "bytea") + ") > 0 LIMIT 1) IS NOT NULL, " +
		w.builder.HeadersContain(part) + ")"
}

// PurgeChunks keeps content while its group has any row of the message with content: a release
// that knows no chunks copies the reference when it splits an unmatched row.
func (d *mysql) PurgeChunks(ctx context.Context, db dialect.Conn) error {
	orphans, err := dialect.ReadAll[[]byte](ctx, db, dialect.SQL("SELECT c.id FROM "+d.Tables().Chunks+" AS c FORCE INDEX (by_number) WHERE c.number = 0 AND COALESCE("+
		"(SELECT 1 FROM "+d.Tables().Received+" AS r"+mysqlByID+" WHERE r.id = c.id AND r.headers <> "+erasedLiteral+"), "+
		"(SELECT 1 FROM "+d.Tables().Received+" AS r"+mysqlByMessage+
		" WHERE r.version = c.version AND r.group_name = c.group_name AND r.message_id = c.message_id AND r.headers <> "+erasedLiteral+" LIMIT 1)) IS NULL LIMIT ?", dialect.MaxRows))
	if err != nil && !d.noChunks(err) {
		return err
	}
	for _, id := range orphans {
		if _, err := db.ExecContext(ctx, "DELETE FROM "+d.Tables().Chunks+" WHERE id = ?", id); err != nil {
			return err
		}
	}
	return nil
}

// EraseChunks keeps content that a row which is not erased refers to; see PurgeChunks.
func (d *mysql) EraseChunks(ctx context.Context, tx dialect.Conn, b storage.Box, ids []storage.ID) error {
	among, args := "id IN ("+dialect.Placeholders(len(ids))+")", dialect.IDArgs(ids)
	_, err := dialect.SQL("UPDATE "+d.table(b)+mysqlByID+" SET size = ? WHERE "+among, append([]any{2 * len(storage.ErasedContent)}, args...)...).Exec(ctx, tx)
	if err != nil || b != storage.Inbox {
		return err
	}
	references, err := dialect.ReadAll[[]byte](ctx, tx, dialect.SQL("SELECT e.headers FROM "+d.table(b)+" AS e"+mysqlByID+" WHERE e."+among+
		" AND LEFT(e.headers, ?) = ? AND (SELECT 1 FROM "+d.table(b)+" AS r"+mysqlByMessage+" WHERE r.version = e.version AND r.group_name = e.group_name"+
		" AND r.message_id = e.message_id AND r.headers = e.headers AND NOT r."+among+" LIMIT 1) IS NULL",
		slices.Concat(args, []any{len(chunkPrefix), []byte(chunkPrefix)}, args)...))
	for _, reference := range references {
		var id []byte
		if n, _ := fmt.Sscanf(string(reference), chunkReference, &id, new(uint32), new(uint32)); n == 3 && err == nil {
			_, err = tx.ExecContext(ctx, "DELETE FROM "+d.Tables().Chunks+" WHERE id = ?", id)
		}
	}
	return err
}
