// Package standby lets a storage tell the bus and sagas that a failover could still undo what it has read.
package standby

import (
	"context"
	"errors"
)

// ErrUnconfirmed accompanies storage.ErrDuplicate if the transaction will wait for the standby. The duplicate is certain once the transaction has committed.
var ErrUnconfirmed = errors.New("the standby may lack the existing row")

// Read passes through a context to a storage, for a caller that needs a barrier only after some results.
type Read struct {
	// Confirm asks the storage for a result that the standby has.
	Confirm bool
	// Unconfirmed is set by the storage if the standby may lack the result.
	Unconfirmed bool
}

type readKey struct{}

// Context returns the context for one call of the storage.
func (r *Read) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, readKey{}, r)
}

// ReadFrom returns the Read of a context, or nil.
func ReadFrom(ctx context.Context) *Read {
	r, _ := ctx.Value(readKey{}).(*Read)
	return r
}
