// Package pgxtypes scans values in memory as pgx's driver for database/sql scans those of a connection, such as
// an array into a slice. It calls pgx's exported methods by reflection, because a store on the application's
// *gorm.DB must not link that driver into every program.
package pgxtypes

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"sync/atomic"
)

const (
	driverPackage = "github.com/jackc/pgx/v5/stdlib"
	typesPackage  = "github.com/jackc/pgx/v5/pgtype"
)

// These belong to PostgreSQL's protocol.
const (
	textFormat   = 0
	binaryFormat = 1
	unknownOID   = 0
	byteaOID     = 17
)

// Map is a *pgtype.Map.
type Map interface {
	Encode(oid uint32, format int16, value any, buf []byte) ([]byte, error)
	Scan(oid uint32, format int16, src []byte, dest any) error
}

// Scan stores in dest a value that pgx's driver has returned for a column of the type oid.
func Scan(types Map, oid uint32, value driver.Value, dest any) error {
	switch v := value.(type) {
	case nil:
		return types.Scan(oid, textFormat, nil, dest)
	case string:
		return types.Scan(oid, textFormat, []byte(v), dest)
	case []byte:
		if oid == byteaOID {
			return types.Scan(oid, binaryFormat, v, dest)
		}
		return types.Scan(oid, textFormat, v, dest)
	}
	encoded, err := types.Encode(oid, binaryFormat, value, nil)
	if err != nil {
		return err
	}
	return types.Scan(oid, binaryFormat, encoded, dest)
}

// Registry has the types that the connections of one pool know, with those that the application has registered.
// The zero value is ready for use.
type Registry struct {
	learned atomic.Pointer[reflect.Value] // a *pgtype.Map that is only read, or the zero Value if a wrapper hides it
}

// Learn copies the types from a connection of pool, unless that has been done. pool may be nil, or of another driver.
func (r *Registry) Learn(ctx context.Context, pool *sql.DB) error {
	if r.learned.Load() != nil || !usesPgx(pool) {
		return nil
	}
	conn, err := pool.Conn(ctx)
	if err != nil {
		return fmt.Errorf("read the types of pgx: %w", err)
	}
	defer func() { _ = conn.Close() }() // it fails only if the connection is closed already
	return conn.Raw(func(raw any) error {
		var types reflect.Value
		if conn := reflect.ValueOf(raw); packageOf(conn.Type()) == driverPackage {
			native := call(conn.MethodByName("Conn"))
			types = clone(call(native.MethodByName("TypeMap")))
		}
		r.learned.Store(&types)
		return nil
	})
}

// Scanner returns a scanner for a column of pool, whose type is named as by sql.ColumnType.DatabaseTypeName.
// It returns nil if the driver is not pgx. It needs a free connection unless Learn has succeeded.
func (r *Registry) Scanner(ctx context.Context, pool *sql.DB, typeName string) (func(value driver.Value, dest any) error, error) {
	if err := r.Learn(ctx, pool); err != nil {
		return nil, err
	}
	learned := r.learned.Load()
	if learned == nil || !learned.IsValid() {
		return nil, nil
	}
	types := clone(*learned)
	oid := prepare(types, typeName)
	return func(value driver.Value, dest any) error { return Scan(types.Interface().(Map), oid, value, dest) }, nil
}

func usesPgx(pool *sql.DB) bool {
	return pool != nil && pool.Driver() != nil && packageOf(reflect.TypeOf(pool.Driver())) == driverPackage
}

func packageOf(t reflect.Type) string {
	if t.Kind() == reflect.Pointer {
		return t.Elem().PkgPath()
	}
	return t.PkgPath()
}

// call returns the first result of a method.
func call(method reflect.Value, args ...reflect.Value) reflect.Value { return method.Call(args)[0] }

// clone copies a *pgtype.Map. The copy shares its codecs.
func clone(types reflect.Value) reflect.Value {
	const wrappers = "TryWrapScanPlanFuncs"
	copied := call(types.MethodByName("Copy"))
	copied.Elem().FieldByName(wrappers).Set(types.Elem().FieldByName(wrappers))
	return copied
}

// prepare gives types its own codecs for the named type, and returns the type's OID.
func prepare(types reflect.Value, typeName string) uint32 {
	if oid, err := strconv.ParseUint(typeName, 10, 32); err == nil { // the connection does not know the type
		return uint32(oid)
	}
	found := call(types.MethodByName("TypeForName"), reflect.ValueOf(strings.ToLower(typeName)))
	if found.IsNil() { // its name has capitals, so pgx must choose a codec by the destination
		return unknownOID
	}
	return unshare(types, found).Elem().FieldByName("OID").Interface().(uint32)
}

// unshare copies a *pgtype.Type or a part of one, and registers the copies in types. The codec of an enum writes to
// a cache, so it is not safe for use beside the connection that it came from.
func unshare(types, v reflect.Value) reflect.Value {
	switch kind := v.Kind(); {
	case kind == reflect.Interface && !v.IsNil():
		return unshare(types, v.Elem())
	case kind == reflect.Slice:
		copied := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		for i := range v.Len() {
			copied.Index(i).Set(unshare(types, v.Index(i)))
		}
		return copied
	case packageOf(v.Type()) != typesPackage:
		return v
	case kind == reflect.Struct:
		copied := reflect.New(v.Type()).Elem()
		copied.Set(v)
		for field, value := range copied.Fields() {
			if field.IsExported() {
				value.Set(unshare(types, value))
			}
		}
		return copied
	case kind == reflect.Pointer && !v.IsNil():
		copied := reflect.New(v.Type().Elem())
		name := v.Type().Elem().Name()
		if name != "EnumCodec" {
			copied.Elem().Set(unshare(types, v.Elem()))
		}
		if name == "Type" {
			replace(types, v, copied)
		}
		return copied
	}
	return v
}

// replace registers the copy of a *pgtype.Type. If types has another one for that OID, it keeps that one. For example,
// a built-in array refers to the built-in type of its elements, but scans them with the application's.
func replace(types, original, copied reflect.Value) {
	current := call(types.MethodByName("TypeForOID"), original.Elem().FieldByName("OID"))
	if current.IsNil() || current.Equal(original) {
		types.MethodByName("RegisterType").Call([]reflect.Value{copied})
		return
	}
	unshare(types, current)
}
