package dialect

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"time"
)

func IsTxDone(err error) bool { return errors.Is(err, sql.ErrTxDone) }

// ErrorStructs returns the structs among err and the errors it wraps, so that the
// fields of a driver's error can be read without importing the driver.
func ErrorStructs(err error) []reflect.Value {
	var found []reflect.Value
	if v := reflect.Indirect(reflect.ValueOf(err)); v.Kind() == reflect.Struct {
		found = append(found, v)
	}
	switch e := err.(type) { //nolint:errorlint // this walks the tree itself
	case interface{ Unwrap() error }:
		found = append(found, ErrorStructs(e.Unwrap())...)
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			found = append(found, ErrorStructs(inner)...)
		}
	}
	return found
}

// SlowPathTx is the transaction of a second run, which takes the slow and safe
// way: the first one found that the fast one does not do.
type SlowPathTx struct{ Conn }

func IsSlowPath(tx Conn) bool {
	_, ok := tx.(*SlowPathTx)
	return ok
}

// SlowPathError asks for a second, careful run of a transaction.
type SlowPathError struct{ Reason string }

func (e *SlowPathError) Error() string { return "a careful run is needed: " + e.Reason }

// ErrSchema is gormstore.ErrSchema.
var ErrSchema = errors.New("database schema is incompatible with this release")

// A step waits for those who use its tables, and whoever comes to use them
// meanwhile waits behind it: a server lets nobody pass. So it waits for MigrationLockWait,
// and lets all others through for migrationPause, until the moment has come.
const MigrationLockWait, migrationPause = time.Second, time.Second

// RetryMigration repeats f while others are in the way, for as long as ctx lasts.
func RetryMigration(ctx context.Context, d Errors, f func() error) error {
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		err := f()
		if !d.IsTransient(err) {
			return err
		}
		pause.Reset(migrationPause)
		select {
		case <-pause.C:
		case <-ctx.Done():
			return fmt.Errorf("%w: transactions that last long, as of a backup, use the tables: %w", ctx.Err(), err)
		}
	}
}
