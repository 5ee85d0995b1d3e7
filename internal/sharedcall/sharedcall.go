// Package sharedcall lets code that handles one message leave a batch, or a transaction that is
// shared with other messages.
package sharedcall

import "context"

// Call is an attempt for several messages.
type Call interface {
	// InTx reports whether the inbox transaction has begun.
	InTx() bool
	// Split voids the attempt, so that each message runs again alone. It returns the error to pass on.
	Split() error
}

type key struct{}

// With marks ctx as that of one message of the call.
func With(ctx context.Context, c Call) context.Context { return context.WithValue(ctx, key{}, c) }

// Alone returns nil if the message has its attempt to itself. Otherwise the caller must return
// the error, and the message runs again alone, at no attempt.
func Alone(ctx context.Context) error {
	if c, ok := ctx.Value(key{}).(Call); ok {
		return c.Split()
	}
	return nil
}

// AloneInTx is Alone if another message can still roll back what this one has done.
func AloneInTx(ctx context.Context) error {
	if c, ok := ctx.Value(key{}).(Call); ok && c.InTx() {
		return c.Split()
	}
	return nil
}
