package dialect

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"
)

// IsTxDone reports whether database/sql considers the transaction ended.
func IsTxDone(err error) bool { return errors.Is(err, sql.ErrTxDone) }

// SlowPathTx marks the retry of a transaction after a SlowPathError.
type SlowPathTx struct{ Conn }

// IsSlowPath reports whether tx is a SlowPathTx.
func IsSlowPath(tx Conn) bool {
	_, ok := tx.(*SlowPathTx)
	return ok
}

// SlowPathError requests a retry with slower statements that handle partial results.
type SlowPathError struct{ Reason string }

func (e *SlowPathError) Error() string { return "retry on the slow path: " + e.Reason }

// ErrSchema is gormstore.ErrSchema.
var ErrSchema = errors.New("database schema is incompatible with this release")

// MigrationLockWait limits a wait for a table lock, because all other users of the
// table queue behind it. The migration then pauses to let them through.
const MigrationLockWait, migrationPause = time.Second, time.Second

// RetryMigration repeats f after lock conflicts, until ctx ends.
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
			return fmt.Errorf("%w: a long transaction, such as a backup, is using the tables: %w", ctx.Err(), err)
		}
	}
}
