package handlercall

import (
	"context"

	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
)

// Attempt is the attempt in which a handler runs. Unlike a Scope, a batch handler has one too.
type Attempt interface {
	// InTx reports whether the code that runs with ctx works in the inbox transaction.
	InTx(ctx context.Context) bool
	// Veto returns that of the inbox transaction.
	Veto() *Veto
	// Subscriber returns that of the inbox rows, which in a shared order is the order's name.
	Subscriber() string
	// Escapes returns those of the inbox transaction.
	Escapes() *ctxtx.Escapes
	// HasSlot reports whether the inbox transaction is open, and so counts in the budget of its pool.
	HasSlot() bool
	// AfterCommit returns the functions that wait for the success of the message or batch of ctx.
	AfterCommit(ctx context.Context) *AfterCommit
	// OnEnd calls f once the attempt has ended or has been cancelled.
	OnEnd(f func())
}

type attemptKey struct{}

// WithAttempt returns a context that carries a.
func WithAttempt(ctx context.Context, a Attempt) context.Context {
	return context.WithValue(ctx, attemptKey{}, a)
}

// AttemptOf returns nil unless ctx is that of a handler with an inbox.
func AttemptOf(ctx context.Context) Attempt {
	a, _ := ctx.Value(attemptKey{}).(Attempt)
	return a
}

// InTx reports whether ctx is that of a handler whose inbox transaction has begun.
func InTx(ctx context.Context) bool {
	a, ok := ctx.Value(attemptKey{}).(Attempt)
	return ok && a.InTx(ctx)
}

// HasInbox reports whether ctx is that of a handler whose message has an inbox row.
func HasInbox(ctx context.Context) bool { return ctx.Value(attemptKey{}) != nil }

// InboxEscapes returns nil unless ctx is that of a handler with an inbox.
func InboxEscapes(ctx context.Context) *ctxtx.Escapes {
	if a, ok := ctx.Value(attemptKey{}).(Attempt); ok {
		return a.Escapes()
	}
	return nil
}

// Subscriber is that of the Attempt, which ctx must have.
func Subscriber(ctx context.Context) string { return ctx.Value(attemptKey{}).(Attempt).Subscriber() }
