package ctxpool

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"

	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
)

// valueOverhead estimates the memory of a value beside its text or bytes.
const valueOverhead = 32

// ColumnType describes a column, as *sql.ColumnType does.
type ColumnType interface {
	DatabaseTypeName() string
	ScanType() reflect.Type
	Length() (int64, bool)
	Nullable() (nullable, ok bool)
	DecimalSize() (precision, scale int64, ok bool)
}

// ResultSet is a result in memory.
type ResultSet struct {
	Names []string
	Types []ColumnType
	Rows  [][]driver.Value

	// Scanners has one for each column, or is nil. Backend.Scanner supplies those that are missing.
	Scanners []Scanner
}

// Scanner stores a value of one column in a destination that only the real driver can fill, such as a slice.
type Scanner = func(value driver.Value, dest any) error

// Reader is a transaction that is not of database/sql, and converts its results itself.
type Reader interface {
	ReadAll(ctx context.Context, query string, args []any) (ResultSet, error)
}

// readAll runs a query to its end, so that the transaction is free for the next statement.
func readAll(ctx context.Context, tx execer, r read, args []any) ([]ResultSet, error) {
	if reader, ok := tx.(Reader); ok {
		set, err := reader.ReadAll(ctx, r.text, args)
		return []ResultSet{set}, err
	}
	rows, done, err := r.run(ctx, tx, args)
	defer done()
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var sets []ResultSet
	size := 0
	for more := true; more; more = rows.NextResultSet() {
		set := ResultSet{Types: columnTypes(rows)}
		if set.Names, err = rows.Columns(); err != nil {
			return nil, err
		}
		var values scanner
		for rows.Next() {
			row := make([]driver.Value, len(set.Names))
			if err := values.scan(rows, row); err != nil {
				return nil, err
			}
			size += sizeOf(row)
			if size > txsession.MaxResult {
				return nil, errors.Join(txsession.ErrTooLarge, rows.Close())
			}
			set.Rows = append(set.Rows, row)
		}
		sets = append(sets, set)
	}
	return sets, rows.Err()
}

func sizeOf(row []driver.Value) int {
	size := (len(row) + 1) * valueOverhead
	for _, value := range row {
		switch v := value.(type) {
		case string:
			size += len(v)
		case []byte:
			size += len(v)
		}
	}
	return size
}

// columnTypes returns nil if the rows are closed.
func columnTypes(rows *sql.Rows) (types []ColumnType) {
	columns, _ := rows.ColumnTypes()
	for _, column := range columns {
		types = append(types, column)
	}
	return types
}

// scanner copies the values of the real driver without converting them.
type scanner struct{ pointers []any }

func (s *scanner) scan(rows *sql.Rows, row []driver.Value) error {
	s.pointers = s.pointers[:0]
	for i := range row {
		s.pointers = append(s.pointers, (*any)(&row[i]))
	}
	return rows.Scan(s.pointers...)
}

// describer implements the optional interfaces of driver.Rows that describe a column.
type describer func(column int) ColumnType

func (d describer) ColumnTypeDatabaseTypeName(i int) string { return d(i).DatabaseTypeName() }
func (d describer) ColumnTypeScanType(i int) reflect.Type   { return d(i).ScanType() }
func (d describer) ColumnTypeLength(i int) (int64, bool)    { return d(i).Length() }
func (d describer) ColumnTypeNullable(i int) (bool, bool)   { return d(i).Nullable() }

func (d describer) ColumnTypePrecisionScale(i int) (precision, scale int64, ok bool) {
	return d(i).DecimalSize()
}

// bufferedRows are those of a shared transaction.
type bufferedRows struct {
	describer

	sets       []ResultSet // the current one and those after it
	row        []driver.Value
	newScanner func(column ColumnType) (Scanner, error) // see Backend.Scanner
}

func (r *bufferedRows) describe(column int) ColumnType { return r.sets[0].Types[column] }
func (r *bufferedRows) Columns() []string              { return r.sets[0].Names }
func (r *bufferedRows) HasNextResultSet() bool         { return len(r.sets) > 1 }
func (*bufferedRows) Close() error                     { return nil }

func (r *bufferedRows) Next(dest []driver.Value) error {
	err := r.NextRow()
	copy(dest, r.row)
	return err
}

// NextRow implements driver.RowsColumnScanner.
func (r *bufferedRows) NextRow() error {
	set := &r.sets[0]
	if len(set.Rows) == 0 {
		return io.EOF
	}
	r.row = set.Rows[0]
	set.Rows = set.Rows[1:]
	return nil
}

// ScanColumn implements driver.RowsColumnScanner.
func (r *bufferedRows) ScanColumn(scanCtx driver.ScanContext, column int, dest any) error {
	if needsDriver(dest) {
		scan, err := r.scannerOf(column)
		if err != nil {
			return err
		}
		if scan != nil {
			return scan(r.row[column], dest)
		}
	}
	err := sql.ConvertAssign(scanCtx, dest, r.row[column])
	if err != nil && isSQLScanner(dest) {
		return fmt.Errorf("%w; %w", err, errSQLScanner)
	}
	return err
}

// scannerOf returns nil if the real driver has only the conversions of database/sql.
func (r *bufferedRows) scannerOf(column int) (_ Scanner, err error) {
	set := &r.sets[0]
	if set.Scanners == nil {
		set.Scanners = make([]Scanner, len(set.Names))
	}
	if set.Scanners[column] == nil {
		set.Scanners[column], err = r.newScanner(set.Types[column])
	}
	return set.Scanners[column], err
}

func (r *bufferedRows) NextResultSet() error {
	if !r.HasNextResultSet() {
		return io.EOF
	}
	r.sets = r.sets[1:]
	return nil
}

// streamedRows pass on the rows of the real pool as they arrive.
type streamedRows struct {
	describer
	scanner

	real     *sql.Rows
	done     func()            // see read.run
	check    func(error) error // see transaction.watch
	names    []string          // nil until they are asked for, which database/sql does before the first row
	types    []ColumnType      // nil until they are asked for
	row      []driver.Value
	advanced bool // real is at the next result set already
	ahead    bool // real is at a row that Next has not returned yet
}

func (r *streamedRows) open(ctx context.Context, on any, query read, args []any) (err error) {
	if r.real, r.done, err = query.run(ctx, on, args); err != nil { //nolint:rowserrcheck // Next does
		r.done()
	}
	return err
}

// readAhead moves real to its first row, and reports whether it is still open. Drivers free the connection after
// an empty result, so programs get away without closing that.
func (r *streamedRows) readAhead() (open bool, err error) {
	r.Columns()
	r.types = columnTypes(r.real)
	r.ahead = r.real.Next()
	r.advanced = !r.ahead && r.real.NextResultSet()
	if r.ahead || r.advanced {
		return true, nil
	}
	r.done() // other statements may run before Close
	r.done = func() {}
	return false, r.real.Err()
}

func (r *streamedRows) describe(column int) ColumnType {
	if r.types == nil {
		r.types = columnTypes(r.real)
	}
	if column >= len(r.types) { // the context has ended, which Next reports
		return &sql.ColumnType{}
	}
	return r.types[column]
}

func (r *streamedRows) Columns() []string {
	if r.names == nil {
		r.names, _ = r.real.Columns() // Next reports its error
	}
	return r.names
}

func (r *streamedRows) Close() error {
	err := r.real.Close()
	r.done()
	lost := r.check(cmp.Or(err, r.real.Err()))
	return final(cmp.Or(err, lost))
}

func (r *streamedRows) HasNextResultSet() bool { return r.advanced }

// NextRow implements driver.RowsColumnScanner. It reads the whole row, because real cannot scan a single column.
func (r *streamedRows) NextRow() error {
	if columns := len(r.Columns()); len(r.row) != columns {
		r.row = make([]driver.Value, columns)
	}
	return r.Next(r.row)
}

// ScanColumn implements driver.RowsColumnScanner.
func (r *streamedRows) ScanColumn(scanCtx driver.ScanContext, column int, dest any) error {
	if !needsDriver(dest) && !isSQLScanner(dest) {
		return sql.ConvertAssign(scanCtx, dest, r.row[column])
	}
	all := slices.Repeat([]any{skipped{}}, len(r.row))
	all[column] = dest
	err := r.real.Scan(all...)
	return cmp.Or(errors.Unwrap(err), err) // the outer pool names the column again
}

func (r *streamedRows) Next(dest []driver.Value) error {
	if r.advanced {
		return io.EOF
	}
	if r.ahead || r.real.Next() {
		r.ahead = false
		return final(r.scan(r.real, dest))
	}
	if r.types == nil { // real is about to describe the next result set
		r.types = columnTypes(r.real)
	}
	r.advanced = r.real.NextResultSet()
	return r.end()
}

func (r *streamedRows) NextResultSet() error {
	if !r.advanced && !r.real.NextResultSet() {
		return r.end()
	}
	r.advanced = false
	r.ahead = false
	r.names = nil
	r.types = nil
	return nil
}

func (r *streamedRows) end() error {
	if err := r.real.Err(); err != nil {
		return final(err)
	}
	return io.EOF
}
