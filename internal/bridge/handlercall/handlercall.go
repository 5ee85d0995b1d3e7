// Package handlercall connects the library's middleware, trackers and sagas to the attempt in
// which they handle a message. That matters when several messages share the attempt, as in a
// batch, and when the attempt has a permit of a rate limit.
package handlercall

import "context"

// Role is the kind of code that runs with a Scope.
type Role uint8

const (
	// Middleware may prepare the inbox transaction for its own message, and so cannot share it.
	Middleware Role = iota
	// Safe code may share the transaction. It is a handler, or middleware that is declared safe.
	Safe
	// Tracker is like Safe, and can undo its own writes; see Scope.Undone.
	Tracker
)

// Scope is one layer of the code that handles a message. A deferred message gets no result in this
// attempt. It runs again at once, which does not count as an attempt.
type Scope interface {
	// Enter returns the context for the next layer.
	Enter(ctx context.Context, role Role) context.Context
	// StartHandler is called just before the application's function, and uses up the permit of a
	// rate limit. After an error, the function must not be called.
	StartHandler(ctx context.Context) error

	// Alone returns nil if the message has the attempt to itself from now on. Otherwise it is Defer.
	Alone() error
	// Defer defers the message to an attempt of its own, and returns the error to pass on. It
	// is only for a message that shares its attempt.
	Defer() error
	// Deferred returns that error if the message has been deferred.
	Deferred() error

	// UseTx is called before the layer gets the inbox transaction from somewhere other than its
	// context. After an error, it must not use the transaction.
	UseTx() error
	// Undone reports that none of a Tracker's writes for this message remain in the transaction.
	Undone()
	// KeyOutsideTx is called before and after the inner layers, by a tracker whose key would outlast a
	// rollback. It is Alone if they use the transaction, as soon as that is known.
	KeyOutsideTx() error
	// Failed reports that an inner layer has failed. Middleware that takes the transaction only
	// then does not end the batches of its subscription.
	Failed()

	// Buffer returns the attempt's Buffer. The first call creates it. It returns nil unless messages
	// share the transaction and only their handler uses it.
	Buffer(create func(Sharing) Buffer) Buffer

	// InBatch reports whether the middleware calls of other messages nest with those of this one.
	InBatch() bool
	// SurroundsOthers reports whether other messages have run within this one's middleware, and
	// may still commit. A rollback to a savepoint would undo their writes too.
	SurroundsOthers() bool
}

type key struct{}

// With returns a context that carries s.
func With(ctx context.Context, s Scope) context.Context { return context.WithValue(ctx, key{}, s) }

// From returns the Scope of ctx. Without one, the result describes a message without an inbox.
func From(ctx context.Context) Scope {
	if s, ok := ctx.Value(key{}).(Scope); ok {
		return s
	}
	return single{}
}

// Call runs f as the next layer, and reports its failure to that layer and to the caller's.
func Call(ctx context.Context, role Role, f func(context.Context) error) error {
	outer, failed := From(ctx), true
	ctx = outer.Enter(ctx, role)
	defer func() { // also after a panic
		if failed && outer.Deferred() == nil {
			From(ctx).Failed()
			outer.Failed()
		}
	}()
	err := f(ctx)
	failed = err != nil
	return err
}

type single struct{}

func (single) Enter(ctx context.Context, _ Role) context.Context { return ctx }
func (single) StartHandler(context.Context) error                { return nil }
func (single) Alone() error                                      { return nil }
func (single) Defer() error                                      { return nil }
func (single) Deferred() error                                   { return nil }
func (single) UseTx() error                                      { return nil }
func (single) Undone()                                           {}
func (single) KeyOutsideTx() error                               { return nil }
func (single) Failed()                                           {}
func (single) Buffer(func(Sharing) Buffer) Buffer                { return nil }
func (single) InBatch() bool                                     { return false }
func (single) SurroundsOthers() bool                             { return false }
