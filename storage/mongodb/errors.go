package mongodb

import (
	"errors"
	"fmt"
	"slices"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/storage"
)

// ErrSchema means that a collection or an index is missing, or is not what the store needs.
var ErrSchema = errors.New("the collections do not match the schema")

var errLimit = errors.New("the limit is not positive")

// Error codes of the server.
const (
	codeUnauthorized         = 13
	codeNamespaceExists      = 48
	codeWriteConflict        = 112
	codeTransactionTooOld    = 225
	codeNoSuchTransaction    = 251
	codeTransactionCommitted = 256
	codeTransactionExpired   = 290
	codeTooLargeForCache     = 388
	codeDuplicateKey         = 11000
)

func hasCode(err error, codes ...int) bool {
	server, ok := errors.AsType[mongo.ServerError](err)
	return ok && slices.ContainsFunc(codes, server.HasErrorCode)
}

func hasLabel(err error, label string) bool {
	labeled, ok := errors.AsType[mongo.LabeledError](err)
	return ok && labeled.HasErrorLabel(label)
}

// txError adds the contract's error to that of a statement in a transaction. It keeps the
// driver's error, whose labels make the application's WithTransaction repeat.
func txError(err error) error {
	switch {
	case hasCode(err, codeWriteConflict):
		return fmt.Errorf("%w: %w", storage.ErrConflict, err)
	case hasCode(err, codeNoSuchTransaction, codeTransactionCommitted, codeTransactionTooOld, codeTransactionExpired):
		return fmt.Errorf("%w (the server aborts it after a failed statement, an election or transactionLifetimeLimitSeconds): %w", storage.ErrTxDone, err)
	}
	return err
}
