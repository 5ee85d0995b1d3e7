package pgxtypes

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// spareWait bounds the wait for a second connection, which the caller's own transaction may be keeping from it.
	spareWait = 5 * time.Second
	// maxWrappers bounds the search for pgx's connection.
	maxWrappers = 8
)

var errHidden = errors.New("in a context's transaction, only pgx's driver fills such a destination, and the pool has another driver or hides it; " +
	"scan through pgtype.NewMap().SQLScanner(&dest), or pq.Array with lib/pq")

// Registry has the types that the connections of one PostgreSQL pool know, with those that the application has registered.
// The zero value is ready for use.
type Registry struct {
	learned atomic.Pointer[knownTypes]
}

type knownTypes struct {
	types reflect.Value       // a *pgtype.Map that is only read, or the zero Value without pgx
	oids  map[string][]uint32 // of the types whose names have capitals, by the names that the driver reports
}

// Learn copies the types from a connection of pool, unless that has been done. pool may be nil, or of another driver.
func (r *Registry) Learn(ctx context.Context, pool *sql.DB) error {
	if r.learned.Load() != nil {
		return nil
	}
	var known knownTypes
	if pool != nil {
		if err := known.read(ctx, pool); err != nil {
			return fmt.Errorf("read the types of pgx: %w", err)
		}
	}
	r.learned.Store(&known)
	return nil
}

func (k *knownTypes) read(ctx context.Context, pool *sql.DB) error {
	conn, err := pool.Conn(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }() // it fails only if the connection is closed already
	return conn.Raw(func(raw any) error {
		found := unwrap(reflect.ValueOf(raw))
		if !found.IsValid() {
			return nil
		}
		native := call(found.MethodByName("Conn"))
		k.types = clone(call(native.MethodByName("TypeMap")))
		return k.readCapitals(ctx, call(native.MethodByName("PgConn")))
	})
}

// readCapitals asks pgx about each type that the application can have created, because it has no list of the registered
// ones. conn is a *pgconn.PgConn, which prepares no statement, and so works behind any pooler.
func (k *knownTypes) readCapitals(ctx context.Context, conn reflect.Value) error {
	const query = "SELECT oid FROM pg_catalog.pg_type WHERE oid >= 16384"
	reader := call(conn.MethodByName("Exec"), reflect.ValueOf(ctx), reflect.ValueOf(query))
	results := reader.MethodByName("ReadAll").Call(nil)
	if err, failed := results[1].Interface().(error); failed {
		return err
	}
	k.oids = map[string][]uint32{}
	for _, row := range results[0].Index(0).Elem().FieldByName("Rows").Interface().([][][]byte) {
		oid, err := strconv.ParseUint(string(row[0]), 10, 32)
		if err != nil {
			return err
		}
		found := k.typeFor("TypeForOID", uint32(oid))
		if found.IsNil() {
			continue
		}
		if name := found.Elem().FieldByName("Name").String(); name != strings.ToLower(name) {
			reported := strings.ToUpper(name)
			k.oids[reported] = append(k.oids[reported], uint32(oid))
		}
	}
	return nil
}

// unwrap returns pgx's connection, or the zero Value. Wrappers for tracing keep it in an exported or embedded field.
func unwrap(conn reflect.Value) reflect.Value {
	for range maxWrappers {
		if conn.IsValid() && packageOf(conn.Type()) == driverPackage {
			return conn
		}
		conn = wrapped(reflect.Indirect(conn))
	}
	return reflect.Value{}
}

func wrapped(wrapper reflect.Value) reflect.Value {
	if wrapper.Kind() != reflect.Struct {
		return reflect.Value{}
	}
	for field, value := range wrapper.Fields() {
		if field.IsExported() && field.Type.Implements(reflect.TypeFor[driver.Conn]()) && !value.IsZero() {
			return reflect.ValueOf(value.Interface())
		}
	}
	return reflect.Value{}
}

// typeFor returns a *pgtype.Type, which may be nil.
func (k *knownTypes) typeFor(method string, key any) reflect.Value {
	return call(k.types.MethodByName(method), reflect.ValueOf(key))
}

// Scanner returns a scanner for a column of pool, whose type is named as by sql.ColumnType.DatabaseTypeName.
// It needs a free connection unless Learn has succeeded.
func (r *Registry) Scanner(ctx context.Context, pool *sql.DB, typeName string) (func(value driver.Value, dest any) error, error) {
	bounded, cancel := context.WithTimeout(ctx, spareWait)
	defer cancel()
	if err := r.Learn(bounded, pool); err != nil {
		return nil, fmt.Errorf("the first such scan needs a second connection, unless a bus on the store has started: %w", err)
	}
	known := r.learned.Load()
	if !known.types.IsValid() {
		return scanWithoutPgx, nil
	}
	types := clone(known.types)
	oid, err := known.prepare(types, typeName)
	if err != nil {
		return nil, err
	}
	return func(value driver.Value, dest any) error { return Scan(types.Interface().(Map), oid, value, dest) }, nil
}

func scanWithoutPgx(value driver.Value, dest any) error {
	if err := sql.ConvertAssign(driver.ScanContext{}, dest, value); err != nil {
		return fmt.Errorf("%w; %w", err, errHidden)
	}
	return nil
}

// prepare gives a clone of the types its own codecs for the named type, and returns the type's OID.
func (k *knownTypes) prepare(types reflect.Value, typeName string) (uint32, error) {
	if oid, err := strconv.ParseUint(typeName, 10, 32); err == nil { // the connection does not know the type
		return uint32(oid), nil
	}
	var found []reflect.Value
	if plain := k.typeFor("TypeForName", strings.ToLower(typeName)); !plain.IsNil() {
		found = append(found, plain)
	}
	for _, oid := range k.oids[typeName] {
		found = append(found, k.typeFor("TypeForOID", oid))
	}
	if len(found) != 1 {
		return 0, fmt.Errorf("the pool's first connection had %d types named %s, ignoring case; "+
			"register the same types on every connection, under names that differ in more than their case", len(found), typeName)
	}
	return unshare(types, found[0]).Elem().FieldByName("OID").Interface().(uint32), nil
}
