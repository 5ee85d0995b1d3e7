package mongodb

import (
	"errors"
	"fmt"
	"slices"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/topology"

	"github.com/capbus/gocap/storage"
)

// ErrSchema means that a collection or an index is missing, or is not what the store needs.
var ErrSchema = errors.New("the collections do not match the schema")

var errLimit = errors.New("the limit is not positive")

// Error codes of the server.
const (
	codeBadValue             = 2
	codeUnauthorized         = 13
	codeLockTimeout          = 24
	codeNamespaceNotFound    = 26
	codeNamespaceExists      = 48
	codeWriteConflict        = 112
	codeTransactionTooOld    = 225
	codeSnapshotUnavailable  = 246
	codeNoSuchTransaction    = 251
	codeTransactionCommitted = 256
	codeTransactionExpired   = 290
	codeAPIStrict            = 323
	codeTooLargeForCache     = 388
	codeDuplicateKey         = 11000

	codeShutdownInProgress       = 91
	codePrimarySteppedDown       = 189
	codeNotWritablePrimary       = 10107
	codeInterruptedAtShutdown    = 11600
	codeInterruptedByStateChange = 11602
	codeNotPrimaryNoSecondaryOK  = 13435
	codeNotPrimaryOrSecondary    = 13436

	codeShardHasNoPrimary         = 133 // FailedToSatisfyReadPreference
	codeStaleEpoch                = 150
	codeStaleDBVersion            = 249
	codeStaleChunkHistory         = 250
	codeMigrationConflict         = 272
	codeShardCannotRefresh        = 343
	codeReshardingCriticalSection = 453
	codeStaleConfig               = 13388
)

// Error labels of the driver.
const (
	labelTransientError = "TransientTransactionError"
	labelUnknownResult  = "UnknownTransactionCommitResult"
)

func hasCode(err error, codes ...int) bool {
	server, ok := errors.AsType[mongo.ServerError](err)
	return ok && slices.ContainsFunc(codes, server.HasErrorCode)
}

func hasLabel(err error, label string) bool {
	labeled, ok := errors.AsType[mongo.LabeledError](err)
	return ok && labeled.HasErrorLabel(label)
}

// isConflict reports that a concurrent transaction has aborted this one, or a change of a
// collection such as an index build or a move to another shard. The label
// TransientTransactionError would also match failures that every repeat has again.
//
// Examples are an ignored duplicate key and an expired transaction. gocap does repeat its own
// transactions after that label, because they run no statement of the application.
func isConflict(err error) bool {
	return hasCode(err, codeWriteConflict, codeLockTimeout, codeSnapshotUnavailable,
		codeStaleConfig, codeStaleEpoch, codeStaleDBVersion, codeStaleChunkHistory, codeMigrationConflict, codeShardCannotRefresh, codeReshardingCriticalSection)
}

func isEnded(err error) bool {
	return hasCode(err, codeNoSuchTransaction, codeTransactionCommitted, codeTransactionTooOld, codeTransactionExpired)
}

// txError adds the contract's error to that of a statement in a transaction. It keeps the
// driver's error, whose labels make the application's WithTransaction repeat.
func txError(err error) error {
	switch {
	case errors.Is(err, storage.ErrConflict), errors.Is(err, storage.ErrTxDone), errors.Is(err, storage.ErrInterrupted):
		return err
	case isConflict(err):
		return fmt.Errorf("%w: %w", storage.ErrConflict, err)
	case isEnded(err):
		err = fmt.Errorf("%w (the server aborts it after a failed statement, an election or transactionLifetimeLimitSeconds): %w", storage.ErrTxDone, err)
	}
	// After a timeout, the driver has already waited for a primary for as long as the client allows.
	if hasLabel(err, labelTransientError) && !hasLabel(err, labelUnknownResult) && !mongo.IsTimeout(err) {
		return fmt.Errorf("%w: %w", storage.ErrInterrupted, err)
	}
	return err
}

// isUnanswered reports that the server has not replied to a command, which it may or may not have received.
func isUnanswered(err error) bool {
	command, ok := errors.AsType[mongo.CommandError](err)
	return ok && command.Code == 0 || mongo.IsNetworkError(err) || mongo.IsTimeout(err) ||
		errors.As(err, new(topology.ServerSelectionError)) || errors.As(err, new(topology.ConnectionError))
}

// labeledError adds one of the driver's labels to an error.
type labeledError struct {
	error

	label string
}

func (e labeledError) Unwrap() error { return e.error }

// HasErrorLabel implements mongo.LabeledError.
func (e labeledError) HasErrorLabel(label string) bool {
	return label == e.label || hasLabel(e.error, label)
}

// labelTransient labels the failover of a call that was made for a transaction but outside it, such as a
// reading of the clock. The driver labels only the statements of the transaction. The label makes the
// application's WithTransaction repeat.
func labelTransient(err error) error {
	if mongo.IsNetworkError(err) || errors.As(err, new(topology.ServerSelectionError)) || hasCode(err, codeShutdownInProgress, codePrimarySteppedDown, codeNotWritablePrimary,
		codeInterruptedAtShutdown, codeInterruptedByStateChange, codeNotPrimaryNoSecondaryOK, codeNotPrimaryOrSecondary) {
		return labeledError{err, labelTransientError}
	}
	return err
}
