package dialect

import (
	"context"
	"database/sql"
	"time"

	"github.com/capbus/gocap/storage"
)

// The first column of a fetch is the kind of row.
const (
	kindRow  = 0
	kindNext = 1 // the wait until the next row is due, in the place of the age
)

// Reader collects fetched records.
type Reader struct {
	Records []*storage.Record
	Next    time.Duration // until the next row is due; negative: none
	bytes   int           // of headers and bodies so far
	Limit   int           // ends the reading when there are more; 0: none
}

// read scans and closes rows.
func (r *Reader) read(rows *sql.Rows, s RecordScanner) error {
	defer rows.Close()
	for !r.Full() && rows.Next() {
		switch rec, wait, err := s.Scan(rows); {
		case err != nil:
			return err
		case rec != nil:
			r.bytes += len(rec.Headers) + len(rec.Body)
			r.Records = append(r.Records, rec)
		case r.Next < 0 || wait < r.Next:
			r.Next = max(wait, 0)
		}
	}
	if r.Full() {
		return rows.Close()
	}
	return rows.Err()
}

// Append adds the records of another Reader.
func (r *Reader) Append(more Reader) {
	r.Records = append(r.Records, more.Records...)
	r.bytes += more.bytes
}

// Full reports whether the byte limit is exceeded.
func (r *Reader) Full() bool { return r.Limit > 0 && r.bytes > r.Limit }

// RecordScanner reads the rows of one fetch.
type RecordScanner interface {
	// Scan returns the current row's record or, if it has none, the wait until the next
	// record is due.
	Scan(rows *sql.Rows) (*storage.Record, time.Duration, error)
}

// columnScanner reads the standard columns: the kind of row, and those of sqliteColumns or
// mysql.columns.
type columnScanner struct {
	rec      storage.Record
	kind     int
	id, key  sql.RawBytes
	owner    sql.NullInt64
	due, age int64
	dest     []any
}

// Scan implements RecordScanner.
func (s *columnScanner) Scan(rows *sql.Rows) (*storage.Record, time.Duration, error) {
	if s.dest == nil {
		rec := &s.rec
		s.dest = []any{
			&s.kind, &rec.Position.Seq, &s.id, &rec.Version, &rec.Topic, &s.owner, &rec.Headers, &rec.Body,
			&rec.Status, &rec.Retries, &rec.Takeovers, &rec.LastError, &s.due, &s.age, &rec.Final, &s.key,
			&rec.Group, &rec.Subscriber, &rec.MessageID, &rec.Rescheduled,
		}
	}
	if err := rows.Scan(s.dest...); err != nil {
		return nil, 0, err
	}
	if s.kind == kindNext {
		return nil, Micros(s.age), nil
	}
	rec := s.rec // its bytes are its own
	copy(rec.ID[:], s.id)
	rec.Key = string(s.key)
	rec.Owner = s.owner.Int64
	rec.Position.DueAt = time.UnixMicro(s.due).UTC()
	rec.Age = max(Micros(s.age), 0)
	return &rec, 0, nil
}

// IDs notes the ids that a statement returns.
func (q Query) IDs(ctx context.Context, db Querier, into IDSet) error {
	var b []byte
	return q.Each(ctx, db, func(rows *sql.Rows) error {
		if err := rows.Scan(&b); err != nil {
			return err
		}
		into[storage.ID(b)] = true
		return nil
	})
}

// Micros converts microseconds to a duration, saturating on overflow.
func Micros(n int64) time.Duration {
	const limit = int64(1<<63-1) / int64(time.Microsecond)
	return time.Duration(min(max(n, -limit), limit)) * time.Microsecond
}

// FirstRow is the first of the rows of an owner in a queue.
type FirstRow struct {
	Group      string
	Subscriber string
	DueIn, Age int64 // microseconds until it is due, and since it was added
	Status     storage.Status
	Unmatched  int
	Owner      int64 // 0 if it has none; only of Dialect.Waiting

	// These are set at least for the head of a key.
	Key string
	ID  storage.ID
	Seq int64
}

// FirstRows reads a result of group, subscriber, microseconds until it is due, microseconds
// since it was added, status, number of unmatched rows, owner, key, id and seq.
func (q Query) FirstRows(ctx context.Context, db Querier) ([]FirstRow, error) {
	var firsts []FirstRow
	err := q.Each(ctx, db, func(rows *sql.Rows) error {
		var f FirstRow
		var key, id sql.RawBytes
		err := rows.Scan(&f.Group, &f.Subscriber, &f.DueIn, &f.Age, &f.Status, &f.Unmatched, &f.Owner, &key, &id, &f.Seq)
		f.Key = string(key)
		copy(f.ID[:], id)
		firsts = append(firsts, f)
		return err
	})
	return firsts, err
}

// VersionRows reads a result of version, number of rows, and whether an instance
// lives.
func (q Query) VersionRows(ctx context.Context, db Querier) ([]storage.VersionRows, error) {
	var list []storage.VersionRows
	err := q.Each(ctx, db, func(rows *sql.Rows) error {
		var v storage.VersionRows
		err := rows.Scan(&v.Version, &v.Rows, &v.Living)
		list = append(list, v)
		return err
	})
	return list, err
}

// Head adds the row's due time to storage.Head.
type Head struct {
	storage.Head

	Due int64
}

// ReadHeads reads a result with ScanHead.
func ReadHeads(ctx context.Context, db Querier, q Query) ([]Head, error) {
	var found []Head
	err := q.Each(ctx, db, func(rows *sql.Rows) error {
		h, err := ScanHead(rows)
		found = append(found, h)
		return err
	})
	return found, err
}

// ScanHead reads seq, key, id, owner, whether it lives, due time, the wait until then, and the size.
// Further columns go to more.
func ScanHead(rows *sql.Rows, more ...any) (h Head, err error) {
	var key, id []byte
	var owner sql.NullInt64
	var wait int64
	err = rows.Scan(append([]any{&h.Seq, &key, &id, &owner, &h.Living, &h.Due, &wait, &h.Bytes}, more...)...)
	copy(h.ID[:], id)
	h.Key = string(key)
	h.Owner = owner.Int64
	h.DueIn = Micros(wait)
	return h, err
}

// LoadChunks completes the records read so far.
func (r *Reader) LoadChunks(ctx context.Context, d Chunker, db Querier) error {
	for _, rec := range r.Records {
		before := len(rec.Headers) + len(rec.Body)
		if err := d.LoadChunks(ctx, db, rec); err != nil {
			return err
		}
		r.bytes += len(rec.Headers) + len(rec.Body) - before
	}
	return nil
}

// PackedIDs collects ids that are concatenated into one value.
func (q Query) PackedIDs(ctx context.Context, db Querier, into IDSet) error {
	return q.Each(ctx, db, func(rows *sql.Rows) error {
		var all sql.RawBytes
		if err := rows.Scan(&all); err != nil {
			return err
		}
		for ; len(all) >= len(storage.ID{}); all = all[len(storage.ID{}):] {
			into[storage.ID(all[:len(storage.ID{})])] = true
		}
		return nil
	})
}

// QueueOwners calls found with each selected queue index and owner.
func (q Query) QueueOwners(ctx context.Context, db Querier, found func(queue int, owner int64)) error {
	return q.Each(ctx, db, func(rows *sql.Rows) error {
		var queue int
		var owner sql.NullInt64
		err := rows.Scan(&queue, &owner)
		if err == nil {
			found(queue, owner.Int64)
		}
		return err
	})
}
