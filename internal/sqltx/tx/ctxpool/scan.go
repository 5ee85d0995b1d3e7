package ctxpool

import (
	"database/sql"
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
