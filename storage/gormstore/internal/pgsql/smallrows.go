package pgsql

import (
	"database/sql"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

var _ dialect.SmallRowPoller = (*postgres)(nil)

// A new row is one that was never attempted. It is packed as a marker, seq, id, due time, age
// and topic. The server's cost grows with the number of packed values.
const (
	newRowMarker = 0xff // no row in the format of pgColumns starts with it
	newRowFields = `decode('ff', 'hex') || int8send(seq) || uuid_send(id) || timestamptz_send(due_at) || interval_send(` + pgNow + ` - added_at) || textsend(name)`
	isNewRow     = `status = 0 AND retries = 0 AND takeovers = 0 AND last_error = '' AND expires_at IS NULL`
	newRowBytes  = 1 + 8 + 16 + 8 + 16 // without the topic
)

// DueSmall is cheaper than Due, which packs every column and keeps a running total of the bytes.
func (d *postgres) DueSmall(version string, owner int64, queue storage.Lane, rowBytes int) dialect.Query {
	var a pgArgs
	from := ` FROM ` + d.Tables().Published + ` WHERE ` + a.inQueue(storage.Outbox, version) + ` AND owner = ` + a.add(owner, "bigint")
	// As in Due, the planner cannot see the position. It would take a recent one for the end of
	// the backlog, and sort the rest instead of reading the index in order.
	l := pgQueueOf(0, owner, "", queue)
	after := ` AND (due_at, seq) > ((SELECT ` + dueAtOrStart(a.add(l.At, "bigint")) + `), ` + a.add(l.Seq, "bigint") + `)`
	ifSmall := `CASE WHEN octet_length(headers) + octet_length(body) <= ` + a.add(rowBytes, "bigint") + ` THEN `
	q := d.replanned(`(SELECT `+pgWait("due_at")+from+` AND due_at > `+pgNow+` ORDER BY due_at LIMIT 1) UNION ALL (SELECT `+
		ifSmall+`CASE WHEN `+isNewRow+` THEN `+newRowFields+` ELSE `+pgFields(storage.Outbox)+` END END, `+ifSmall+d.afterBarrier(&a, owner, `headers`)+` END, `+ifSmall+`body END`+
		from+` AND due_at <= `+pgNow+after+` ORDER BY due_at, seq LIMIT `+a.add(l.Limit, "bigint")+`)`, a)
	q.Scanner = &smallRowScanner{version: version, owner: owner}
	return q
}

type smallRowScanner struct {
	recordScanner

	version string
	owner   int64
}

// Scan implements dialect.RecordScanner.
func (s *smallRowScanner) Scan(rows *sql.Rows) (*storage.Record, time.Duration, error) {
	return s.scan(rows, s.unpackSmall)
}

func (s *smallRowScanner) unpackSmall(packed []byte) (*storage.Record, time.Duration, error) {
	switch {
	case len(packed) == 0:
		return nil, 0, dialect.ErrLargeRow
	case packed[0] != newRowMarker:
		return s.unpack(packed)
	case len(packed) < newRowBytes:
		return nil, 0, errPackedRow
	}
	seq := packed[1:9]
	id := packed[9:25]
	due := packed[25:33]
	age := packed[33:newRowBytes]
	topic := packed[newRowBytes:]
	const day = int64(24 * time.Hour / time.Microsecond)
	return &storage.Record{
		ID: storage.ID(id), Version: s.version, Topic: reuse(&s.last.Topic, topic), Owner: s.owner, Status: storage.Scheduled,
		Position: storage.Position{Seq: integer(seq), DueAt: timestamp(due)},
		Age:      max(dialect.Micros(integer(age[:8])+day*integer(age[8:12])), 0), // a difference of timestamps has no months
	}, 0, nil
}
