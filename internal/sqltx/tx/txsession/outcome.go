package txsession

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
	"github.com/capbus/gocap/storage"
)

// errCannotCommit is wrapped by the errors of a transaction that is certain to be rolled back.
var errCannotCommit = errors.New("the transaction cannot commit")

// NotCommitted marks an error of a commit after which the transaction is certain to be rolled back.
func NotCommitted(err error) error { return fmt.Errorf("%w%.0w", err, errCannotCommit) }

// CommitTx commits a transaction of any storage, whose context is ctx. After an error, it reports whether the outcome is unknown.
func CommitTx(ctx context.Context, tx storage.Tx) (unknown bool, err error) {
	open := ctx.Err() == nil
	err = tx.Commit()
	return err != nil && open && !ProvesRollback(err), err
}

// ProvesRollback reports whether nothing was committed, given the error of a commit.
func ProvesRollback(err error) bool {
	return precedesCommit(dberror.Postgres(err)) || errors.Is(err, storage.ErrConflict) || errors.Is(err, storage.ErrLost) ||
		errors.Is(err, errCannotCommit) || errors.Is(err, commitguard.ErrRefused)
}

// precedesCommit reports whether PostgreSQL raises a SQLSTATE only before it commits.
func precedesCommit(state string) bool {
	// The server converts notifications to the session's encoding after the commit.
	const invalidBytes, untranslatable = "22021", "22P05"
	if state == invalidBytes || state == untranslatable {
		return false
	}
	// Deferred constraints and triggers raise these classes. Any other may be a proxy's.
	const dataException, constraintViolation, raisedByTrigger = "22", "23", "P0"
	return strings.HasPrefix(state, dataException) || strings.HasPrefix(state, constraintViolation) || strings.HasPrefix(state, raisedByTrigger)
}
