package pgxstore

import (
	"context"
	"database/sql"
	"reflect"
	"strings"
	"time"

	sqldriver "database/sql/driver"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/capbus/gocap/internal/sqltx/tx/ctxpool"
)

// ReadAll implements ctxpool.Reader, for the store's ContextSQLDB. Values have the types that pgx's driver for
// database/sql gives them.
func (c conn) ReadAll(ctx context.Context, query string, args []any) (set ctxpool.ResultSet, err error) {
	if err := c.inTx(ctx); err != nil {
		return set, err
	}
	formats := pgx.QueryResultFormatsByOID{} // text, except where that depends on the session's settings
	for _, oid := range []uint32{pgtype.ByteaOID, pgtype.DateOID, pgtype.TimestampOID, pgtype.TimestamptzOID, pgtype.Float4OID, pgtype.Float8OID} {
		formats[oid] = pgx.BinaryFormatCode
	}
	var rows bufferedRows
	if err := rows.read(c.tx.Query(ctx, query, append([]any{formats}, args...)...)); err != nil {
		return set, err
	}
	for _, field := range rows.fields {
		column := sqlColumn{ColumnType: &sql.ColumnType{}, goType: sqlType(field.DataTypeOID)}
		if t, ok := rows.types.TypeForOID(field.DataTypeOID); ok {
			column.name = strings.ToUpper(t.Name)
		}
		set.Names = append(set.Names, field.Name)
		set.Types = append(set.Types, column)
	}
	for rows.Next() {
		row := make([]sqldriver.Value, len(rows.fields))
		for i := range row {
			if row[i], err = rows.sqlValue(i); err != nil {
				return set, err
			}
		}
		set.Rows = append(set.Rows, row)
	}
	return set, nil
}

func (r *bufferedRows) sqlValue(column int) (sqldriver.Value, error) {
	raw := r.current[column]
	field := r.fields[column]
	switch oid := field.DataTypeOID; {
	case raw == nil:
		return nil, nil
	case oid == pgtype.JSONOID, oid == pgtype.JSONBOID, oid == pgtype.XMLOID:
		return raw, nil
	case oid == pgtype.NumericOID, sqlType(oid).Kind() == reflect.String:
		return string(raw), nil
	default:
		t, _ := r.types.TypeForOID(oid) // it is built in
		return t.Codec.DecodeDatabaseSQLValue(r.types, oid, field.Format, raw)
	}
}

func sqlType(oid uint32) reflect.Type {
	switch oid {
	case pgtype.BoolOID:
		return reflect.TypeFor[bool]()
	case pgtype.Int2OID:
		return reflect.TypeFor[int16]()
	case pgtype.Int4OID:
		return reflect.TypeFor[int32]()
	case pgtype.Int8OID:
		return reflect.TypeFor[int64]()
	case pgtype.Float4OID:
		return reflect.TypeFor[float32]()
	case pgtype.Float8OID, pgtype.NumericOID:
		return reflect.TypeFor[float64]()
	case pgtype.DateOID, pgtype.TimestampOID, pgtype.TimestamptzOID:
		return reflect.TypeFor[time.Time]()
	case pgtype.ByteaOID:
		return reflect.TypeFor[[]byte]()
	}
	return reflect.TypeFor[string]()
}

// sqlColumn implements ctxpool.ColumnType. The embedded zero value reports the other properties as unknown.
type sqlColumn struct {
	*sql.ColumnType

	name   string
	goType reflect.Type
}

func (c sqlColumn) DatabaseTypeName() string { return c.name }
func (c sqlColumn) ScanType() reflect.Type   { return c.goType }
