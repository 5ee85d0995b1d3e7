// Package dberror finds a database's error code in the errors of any driver. It links no driver.
package dberror

import (
	"errors"
	"fmt"
	"reflect"
)

// Postgres returns the SQLSTATE, or "" if err is no reply of the server.
// See https://www.postgresql.org/docs/current/errcodes-appendix.html.
func Postgres(err error) string {
	if err == nil { // the usual case, which needs no allocation
		return ""
	}
	var reply interface{ SQLState() string }
	if !errors.As(err, &reply) {
		return ""
	}
	return reply.SQLState()
}

// MySQL extracts the error number and SQLSTATE by reflection, because importing
// the driver would link it into every user's program.
func MySQL(err error) (number uint64, state string, ok bool) {
	for _, v := range Structs(err) {
		n, s := v.FieldByName("Number"), v.FieldByName("SQLState")
		if n.Kind() == reflect.Uint16 && s.Kind() == reflect.Array && s.Type().Elem().Kind() == reflect.Uint8 {
			return n.Uint(), fmt.Sprintf("%s", s.Interface()), true
		}
	}
	return 0, "", false
}

// SQLite finds the primary result code in an error. The drivers based on
// modernc.org/sqlite have a method for it; mattn/go-sqlite3 has fields.
func SQLite(err error) (int, bool) {
	var e interface{ Code() int }
	if errors.As(err, &e) {
		return e.Code() & 0xff, true
	}
	for _, v := range Structs(err) {
		if code := v.FieldByName("Code"); code.CanInt() && v.FieldByName("ExtendedCode").CanInt() {
			return int(code.Int() & 0xff), true
		}
	}
	return 0, false
}

// Structs returns the structs among err and the errors it wraps, so that the
// fields of a driver's error can be read without importing the driver.
func Structs(err error) []reflect.Value {
	var found []reflect.Value
	if v := reflect.Indirect(reflect.ValueOf(err)); v.Kind() == reflect.Struct {
		found = append(found, v)
	}
	switch e := err.(type) { //nolint:errorlint // this walks the tree itself
	case interface{ Unwrap() error }:
		found = append(found, Structs(e.Unwrap())...)
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			found = append(found, Structs(inner)...)
		}
	}
	return found
}
