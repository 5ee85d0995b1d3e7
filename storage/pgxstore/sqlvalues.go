package pgxstore

import (
	"context"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"

	sqldriver "database/sql/driver"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/capbus/gocap/internal/sqltx/database/pgxtypes"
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
		set.Names = append(set.Names, field.Name)
		set.Types = append(set.Types, sqlColumn{field, rows.types})
		set.Scanners = append(set.Scanners, func(value sqldriver.Value, dest any) error {
			return pgxtypes.Scan(rows.types, field.DataTypeOID, value, dest)
		})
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
	case oid == pgtype.OIDOID, oid == pgtype.XIDOID, oid == pgtype.CIDOID:
		return strconv.ParseInt(string(raw), 10, 64)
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

// sqlColumn implements ctxpool.ColumnType as pgx's driver for database/sql does, which exports no way to do that.
type sqlColumn struct {
	field pgconn.FieldDescription
	types *pgtype.Map
}

// A type modifier has the sizes with which a column was declared.
const (
	noModifier     = -1
	modifierHeader = 4      // is added to the sizes of texts and numerics
	lowHalf        = 0xffff // has the scale of a numeric or an interval
	defaultScale   = 6      // of times and intervals
)

func (c sqlColumn) ScanType() reflect.Type      { return sqlType(c.field.DataTypeOID) }
func (sqlColumn) Nullable() (nullable, ok bool) { return false, false }

func (c sqlColumn) DatabaseTypeName() string {
	if t, ok := c.types.TypeForOID(c.field.DataTypeOID); ok {
		return strings.ToUpper(t.Name)
	}
	return strconv.FormatUint(uint64(c.field.DataTypeOID), 10)
}

func (c sqlColumn) Length() (int64, bool) {
	length := int64(c.field.TypeModifier)
	switch c.field.DataTypeOID {
	case pgtype.VarcharOID, pgtype.BPCharOID:
		length -= modifierHeader
	case pgtype.VarbitOID, pgtype.TextOID, pgtype.ByteaOID:
	default:
		return 0, false
	}
	if c.field.TypeModifier == noModifier {
		return math.MaxInt64, true
	}
	return length, true
}

func (c sqlColumn) DecimalSize() (precision, scale int64, ok bool) {
	modifier := int64(c.field.TypeModifier)
	switch c.field.DataTypeOID {
	case pgtype.NumericOID:
		if modifier == noModifier {
			return 0, 0, false
		}
		modifier -= modifierHeader
		return modifier >> 16, modifier & lowHalf, true
	case pgtype.TimestampOID, pgtype.TimestamptzOID, pgtype.TimeOID, pgtype.TimetzOID, pgtype.IntervalOID:
		if modifier&lowHalf == lowHalf {
			return 0, defaultScale, true
		}
		return 0, modifier & lowHalf, true
	}
	return 0, 0, false
}
