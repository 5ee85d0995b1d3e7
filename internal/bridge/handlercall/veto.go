package handlercall

import (
	"context"
	"fmt"
	"sync/atomic"
)

// Veto keeps a transaction from committing after a function that has joined it has failed. It is safe for
// concurrent use.
type Veto struct{ cause atomic.Pointer[error] }

// Set keeps the first cause.
func (v *Veto) Set(cause error) { v.cause.CompareAndSwap(nil, &cause) }

// Err returns nil if the transaction may commit. The error does not wrap its cause, because a caller that
// ignores that one too would take the rollback for a success.
func (v *Veto) Err() error {
	if cause := v.cause.Load(); cause != nil {
		return fmt.Errorf("rolled back, because an error of JoinTx was ignored: %v", *cause) //nolint:errorlint // see above
	}
	return nil
}

// InboxVeto returns the Veto of a handler's inbox transaction, begun or not. It returns nil unless ctx is
// that of a handler with an inbox.
func InboxVeto(ctx context.Context) *Veto {
	if a, ok := ctx.Value(attemptKey{}).(Attempt); ok {
		return a.Veto()
	}
	return nil
}
