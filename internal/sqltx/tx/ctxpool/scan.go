package ctxpool

import (
	"database/sql"
	"errors"
	"reflect"
	"time"
)

// arraySetter and bytesScanner identify the byte slices that pgx fills by its own rules.
type (
	arraySetter  interface{ ScanIndexType() any }
	bytesScanner interface{ ScanBytes(v []byte) error }
)

// needsDriver reports whether a destination of Scan is left to the real driver, as a slice or a struct is. The
// others get the conversions of database/sql. The line between them is the one that pgx draws.
func needsDriver(dest any) bool {
	value := reflect.ValueOf(dest)
	if !value.IsValid() || value.Kind() == reflect.Pointer && value.IsNil() {
		return false // database/sql reports the mistake
	}
	for t := value.Type(); ; t = t.Elem() {
		switch {
		case t.Implements(reflect.TypeFor[sql.Scanner]()):
			return false
		case t.Implements(reflect.TypeFor[arraySetter]()), t.Implements(reflect.TypeFor[bytesScanner]()):
			return true
		case t.Kind() != reflect.Pointer || t.Name() != "": // a named pointer could point to itself
			return !isScalar(t)
		}
	}
}

var errSQLScanner = errors.New("in a context's transaction, pass the destination itself instead of pgx's SQLScanner")

// isSQLScanner recognizes the result of pgtype.Map.SQLScanner. pgx's driver takes the destination out of it, and scans by
// the column's type. Its own Scan, which is all that rows in memory can use, needs a Go type that is registered.
func isSQLScanner(dest any) bool {
	t := reflect.TypeOf(dest)
	if _, isScanner := dest.(sql.Scanner); !isScanner || t.Kind() != reflect.Pointer {
		return false
	}
	return t.Elem().PkgPath() == "github.com/jackc/pgx/v5/pgtype" && t.Elem().Name() == "sqlScannerWrapper"
}

func isScalar(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Slice:
		return t.Elem().Kind() == reflect.Uint8
	case reflect.Struct:
		return t.ConvertibleTo(reflect.TypeFor[time.Time]())
	case reflect.Array, reflect.Map, reflect.Pointer:
		return false
	}
	return true
}

// skipped is the destination of a column that is not wanted.
type skipped struct{}

// Scan implements sql.Scanner.
func (skipped) Scan(any) error { return nil }
