// Package pgxtypes scans values in memory as pgx's driver for database/sql scans those of a connection, such as
// an array into a slice. It calls pgx's exported methods by reflection, because a store on the application's
// *gorm.DB must not link that driver into every program.
package pgxtypes

import (
	"database/sql/driver"
	"reflect"
)

const (
	driverPackage = "github.com/jackc/pgx/v5/stdlib"
	typesPackage  = "github.com/jackc/pgx/v5/pgtype"
)

// These belong to PostgreSQL's protocol.
const (
	textFormat   = 0
	binaryFormat = 1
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
