package pgsql

import (
	"bytes"
	"slices"
	"strings"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// columnArgs binds the rows of an INSERT ... SELECT by column. A parameter per value would
// cost more than the insert, and each number of rows would need its own prepared statement.
//
// Its methods return the expression for a column. from must be called after them.
type columnArgs[Row any] struct {
	pgArgs

	rows          []Row
	names, arrays []string
	packed        []packedColumn
}

// packedColumn is the concatenated values of a bytea column.
type packedColumn struct {
	name   string
	values []byte
}

// array binds the text form of an array, which every driver can send.
func (c *columnArgs[Row]) array(name, text, typ string) string {
	c.names = append(c.names, name)
	c.arrays = append(c.arrays, c.add(text, typ+"[]"))
	return name
}

func (c *columnArgs[Row]) ids(of func(Row) storage.ID) string {
	return c.array("id", pgIDs(valuesOf(c.rows, of)), "uuid")
}

func (c *columnArgs[Row]) text(name string, of func(Row) string) string {
	return scalarColumn(c, name, "text", of)
}

func (c *columnArgs[Row]) number(name string, of func(Row) int64) string {
	return scalarColumn(c, name, "bigint", of)
}

func (c *columnArgs[Row]) boolean(name string, of func(Row) bool) string {
	return scalarColumn(c, name, "boolean", of)
}

// scalarColumn binds a value that all rows share, or otherwise an array.
func scalarColumn[Row any, T string | int64 | bool](c *columnArgs[Row], name, typ string, of func(Row) T) string {
	first := of(c.rows[0])
	if slices.ContainsFunc(c.rows[1:], func(r Row) bool { return of(r) != first }) {
		return c.array(name, pgArray(valuesOf(c.rows, of)), typ)
	}
	return c.add(first, typ)
}

// bytes sends the values of all rows as one bytea, which the server slices. Only pgx can
// send a bytea[] in binary, and its text form is twice as large.
func (c *columnArgs[Row]) bytes(name string, of func(Row) []byte) string {
	if len(c.rows) == 1 {
		return c.add(dialect.NotNull(of(c.rows[0])), "bytea")
	}
	values := valuesOf(c.rows, of)
	starts, lengths := make([]int64, len(values)), make([]int64, len(values))
	next := int64(1)
	for i, v := range values {
		starts[i] = next
		lengths[i] = int64(len(v))
		next += lengths[i]
	}
	c.packed = append(c.packed, packedColumn{name, dialect.NotNull(bytes.Join(values, nil))})
	return `substr(packed.` + name + `, ` + c.array(name+"_start", pgNumbers(starts), "int") + `, ` +
		c.array(name+"_length", pgNumbers(lengths), "int") + `)`
}

// from returns the FROM clause, which yields the rows in order. The packed columns are bound
// last, because pgx copies its whole buffer when another parameter follows a large one.
func (c *columnArgs[Row]) from() string {
	text := ` FROM unnest(` + strings.Join(c.arrays, ", ") + `) AS r(` + strings.Join(c.names, ", ") + `)`
	if len(c.packed) == 0 {
		return text
	}
	packed := valuesOf(c.packed, func(p packedColumn) string { return c.add(p.values, "bytea") + ` AS ` + p.name })
	return text + `, (SELECT ` + strings.Join(packed, ", ") + `) AS packed`
}

func valuesOf[Row, T any](rows []Row, of func(Row) T) []T {
	values := make([]T, len(rows))
	for i, r := range rows {
		values[i] = of(r)
	}
	return values
}
