package pgsql

import (
	"database/sql"
	"encoding/binary"
	"errors"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// pgColumns selects a record as the columns fields, headers and body. The small columns are
// packed in PostgreSQL's binary row format, which halves the cost of a fetch in the server
// and in the driver.
func pgColumns(b storage.Box) string { return pgFields(b) + ` AS fields, headers, body` }

func pgFields(b storage.Box) string {
	fields := `seq, id, version, name, owner, status, retries, takeovers, last_error, due_at, added_at, ` + pgNow + `, expires_at, ordering_key`
	if b == storage.Inbox {
		fields += `, group_name, subscriber, message_id`
	}
	return `record_send(ROW(` + fields + `))`
}

// pgWait selects, in the shape of pgColumns, the time until a row is due.
func pgWait(dueAt string) string {
	return `record_send(ROW(` + pgMicros(dueAt+` - `+pgNow) + `)), ''::bytea, ''::bytea`
}

// fetching marks a statement that returns pgColumns or pgWait.
func fetching(q dialect.Query) dialect.Query {
	q.Scanner = new(recordScanner)
	return q
}

// The numbers of packed fields.
const waitFields, outboxFields, inboxFields = 1, 14, 17

// pgEpoch is the origin of binary timestamps, in Unix microseconds.
const pgEpoch = 946_684_800_000_000

var errPackedRow = errors.New("the server returned a malformed row")

type recordScanner struct {
	fields, headers, body sql.RawBytes
	last                  storage.Record // its names are reused, since they mostly repeat
}

// Scan implements dialect.RecordScanner.
func (s *recordScanner) Scan(rows *sql.Rows) (*storage.Record, time.Duration, error) {
	return s.scan(rows, s.unpack)
}

func (s *recordScanner) scan(rows *sql.Rows, unpack func([]byte) (*storage.Record, time.Duration, error)) (*storage.Record, time.Duration, error) {
	if err := rows.Scan(&s.fields, &s.headers, &s.body); err != nil {
		return nil, 0, err
	}
	rec, wait, err := unpack(s.fields)
	if rec != nil {
		content := append(append(make([]byte, 0, len(s.headers)+len(s.body)), s.headers...), s.body...)
		rec.Headers = content[:len(s.headers):len(s.headers)]
		rec.Body = content[len(s.headers):]
	}
	return rec, wait, err
}

func (s *recordScanner) unpack(packed []byte) (*storage.Record, time.Duration, error) {
	var space [inboxFields][]byte
	f, ok := splitRow(packed, space[:0])
	switch {
	case ok && len(f) == waitFields:
		return nil, dialect.Micros(integer(f[0])), nil
	case !ok || len(f) != outboxFields && len(f) != inboxFields || len(f[1]) != len(storage.ID{}):
		return nil, 0, errPackedRow
	}
	rec := &storage.Record{
		ID: storage.ID(f[1]), Version: reuse(&s.last.Version, f[2]), Topic: reuse(&s.last.Topic, f[3]), Owner: integer(f[4]),
		Status: storage.Status(integer(f[5])), Retries: int(integer(f[6])), Takeovers: int(integer(f[7])), LastError: string(f[8]), //nolint:gosec // status is a smallint
		Position: storage.Position{Seq: integer(f[0]), DueAt: timestamp(f[9])},
		Age:      max(dialect.Micros(integer(f[11])-integer(f[10])), 0), Final: f[12] != nil, Key: string(f[13]),
	}
	if len(f) == inboxFields {
		rec.Group = reuse(&s.last.Group, f[14])
		rec.Subscriber = reuse(&s.last.Subscriber, f[15])
		rec.MessageID = string(f[16])
		rec.Rescheduled = integer(f[9]) > integer(f[10])
	}
	return rec, 0, nil
}

// splitRow appends the values of a binary row to fields; NULL becomes nil. The format is a
// count, and then for each value its type, its length or -1, and its bytes.
func splitRow(row []byte, fields [][]byte) (_ [][]byte, ok bool) {
	if len(row) < 4 {
		return nil, false
	}
	count, row := integer(row[:4]), row[4:]
	for len(row) >= 8 {
		var value []byte
		size, rest := integer(row[4:8]), row[8:]
		if size > int64(len(rest)) {
			return nil, false
		}
		if size >= 0 {
			value = rest[:size]
			rest = rest[size:]
		}
		fields = append(fields, value)
		row = rest
	}
	return fields, len(row) == 0 && int64(len(fields)) == count
}

// integer decodes a smallint, integer, bigint or timestamp. NULL is 0.
//
//nolint:gosec // the values are signed
func integer(b []byte) int64 {
	switch len(b) {
	case 2:
		return int64(int16(binary.BigEndian.Uint16(b)))
	case 4:
		return int64(int32(binary.BigEndian.Uint32(b)))
	case 8:
		return int64(binary.BigEndian.Uint64(b))
	}
	return 0
}

func timestamp(b []byte) time.Time { return time.UnixMicro(integer(b) + pgEpoch).UTC() }

func reuse(last *string, b []byte) string {
	if *last != string(b) {
		*last = string(b)
	}
	return *last
}
