package pgxstore

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
)

// sliceOverhead is the memory of a row or a value beside its content.
const sliceOverhead = 24

var errNoMoreResults = errors.New("pgxstore: no more results in the batch")

// bufferedRows implements pgx.Rows in memory, without access to the connection.
type bufferedRows struct {
	fields  []pgconn.FieldDescription
	types   *pgtype.Map
	rest    [][][]byte
	current [][]byte
	size    int // includes the earlier results of a batch
	tag     pgconn.CommandTag
	err     error
}

// read reads and closes the result of a query.
func (r *bufferedRows) read(rows pgx.Rows, err error) error {
	if err != nil {
		return err
	}
	r.fields = slices.Clone(rows.FieldDescriptions())
	for r.size <= txsession.MaxResult && rows.Next() {
		row := slices.Clone(rows.RawValues())
		r.size += sliceOverhead
		for i, value := range row {
			row[i] = bytes.Clone(value)
			r.size += sliceOverhead + len(value)
		}
		r.rest = append(r.rest, row)
	}
	if len(r.fields) > 0 {
		r.types = privateTypes(rows.TypeMap(), r.fields)
	}
	rows.Close()
	r.tag = rows.CommandTag()
	if rows.Err() == nil && r.size > txsession.MaxResult {
		return txsession.ErrTooLarge
	}
	return rows.Err()
}

// privateTypes copies a connection's types, which are not safe for use beside its next statement.
func privateTypes(shared *pgtype.Map, fields []pgconn.FieldDescription) *pgtype.Map {
	types := shared.Copy()
	types.TryWrapScanPlanFuncs = shared.TryWrapScanPlanFuncs
	for _, field := range fields {
		if t, ok := types.TypeForOID(field.DataTypeOID); ok {
			privateType(types, t)
		}
	}
	return types
}

// privateType replaces the codecs of enums in t, because they write to a cache.
func privateType(types *pgtype.Map, t *pgtype.Type) *pgtype.Type {
	private := *t
	switch codec := t.Codec.(type) {
	case *pgtype.EnumCodec:
		private.Codec = &pgtype.EnumCodec{}
	case *pgtype.ArrayCodec:
		array := *codec
		array.ElementType = privateType(types, codec.ElementType)
		private.Codec = &array
	case *pgtype.CompositeCodec:
		fields := slices.Clone(codec.Fields)
		for i := range fields {
			fields[i].Type = privateType(types, fields[i].Type)
		}
		private.Codec = &pgtype.CompositeCodec{Fields: fields}
	default:
		return t
	}
	types.RegisterType(&private)
	return &private
}

func (r *bufferedRows) Close()                                       { r.rest = nil }
func (r *bufferedRows) Err() error                                   { return r.err }
func (r *bufferedRows) CommandTag() pgconn.CommandTag                { return r.tag }
func (r *bufferedRows) FieldDescriptions() []pgconn.FieldDescription { return r.fields }
func (r *bufferedRows) RawValues() [][]byte                          { return r.current }
func (r *bufferedRows) TypeMap() *pgtype.Map                         { return r.types }
func (*bufferedRows) Conn() *pgx.Conn                                { return nil }

func (r *bufferedRows) Next() bool {
	if r.err != nil || len(r.rest) == 0 {
		return false
	}
	r.current = r.rest[0]
	r.rest = r.rest[1:]
	return true
}

func (r *bufferedRows) Scan(dest ...any) (err error) {
	defer func() { r.err = cmp.Or(r.err, err) }()
	if len(dest) == 1 {
		if scanner, ok := dest[0].(pgx.RowScanner); ok {
			return scanner.ScanRow(r)
		}
	}
	return pgx.ScanRow(r.types, r.fields, r.current, dest...)
}

func (r *bufferedRows) Values() ([]any, error) {
	values := make([]any, len(r.current))
	for i, raw := range r.current {
		field := r.fields[i]
		switch t, known := r.types.TypeForOID(field.DataTypeOID); {
		case raw == nil, r.err != nil:
		case known:
			values[i], r.err = t.Codec.DecodeValue(r.types, field.DataTypeOID, field.Format, raw)
		case field.Format == pgx.TextFormatCode:
			values[i] = string(raw)
		default:
			values[i] = raw
		}
	}
	return values, r.err
}

// bufferedRow implements pgx.Row.
type bufferedRow struct{ rows *bufferedRows }

func (r bufferedRow) Scan(dest ...any) error {
	defer r.rows.Close()
	if !r.rows.Next() {
		return cmp.Or(r.rows.err, pgx.ErrNoRows)
	}
	return r.rows.Scan(dest...)
}

// bufferedBatch implements pgx.BatchResults in memory.
type bufferedBatch struct {
	queued   []*pgx.QueuedQuery
	rows     []*bufferedRows // of the statements that have succeeded
	failure  error           // of the statement after those
	taken    int
	closeErr error // of a callback
}

func (b *bufferedBatch) read(results pgx.BatchResults) error {
	size := 0
	for range b.queued {
		rows := &bufferedRows{size: size}
		if err := rows.read(results.Query()); err != nil {
			return cmp.Or(results.Close(), err)
		}
		size = rows.size
		b.rows = append(b.rows, rows)
	}
	return results.Close()
}

func (b *bufferedBatch) next() *bufferedRows {
	b.taken++
	if b.taken > len(b.rows) {
		return &bufferedRows{err: cmp.Or(b.failure, errNoMoreResults)}
	}
	return b.rows[b.taken-1]
}

func (b *bufferedBatch) Exec() (pgconn.CommandTag, error) {
	rows := b.next()
	return rows.tag, rows.err
}

func (b *bufferedBatch) Query() (pgx.Rows, error) {
	rows := b.next()
	return rows, rows.err
}

func (b *bufferedBatch) QueryRow() pgx.Row { return bufferedRow{b.next()} }
func (*bufferedBatch) Tx() pgx.Tx          { return nil }

// Close calls the callbacks of the results that were not read, up to the first error.
func (b *bufferedBatch) Close() error {
	for i := b.taken; i < min(len(b.queued), len(b.rows)+1) && b.closeErr == nil; i++ {
		if callback := b.queued[i].Fn; callback != nil {
			b.closeErr = callback(b)
		}
		b.taken = i + 1
	}
	return cmp.Or(b.closeErr, b.failure)
}
