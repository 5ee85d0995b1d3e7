package handlercall

import "context"

// Attempt is the attempt in which a handler runs. Unlike a Scope, a batch handler has one too.
type Attempt interface {
	// InTx reports whether the code that runs with ctx works in the inbox transaction.
	InTx(ctx context.Context) bool
	// BeginTx implements the function of that name.
	BeginTx(begin func() error) error
}

type attemptKey struct{}

// WithAttempt returns a context that carries a.
func WithAttempt(ctx context.Context, a Attempt) context.Context {
	return context.WithValue(ctx, attemptKey{}, a)
}

// InTx reports whether ctx is that of a handler whose inbox transaction has begun.
func InTx(ctx context.Context) bool {
	a, ok := ctx.Value(attemptKey{}).(Attempt)
	return ok && a.InTx(ctx)
}

// BeginTx calls begin for a wrapper that takes the inbox transaction before it calls the
// application's function. A rate limit then counts the start after the wait for that transaction.
func BeginTx[Tx any](ctx context.Context, begin func(context.Context) (Tx, error)) (tx Tx, err error) {
	a, ok := ctx.Value(attemptKey{}).(Attempt)
	if !ok {
		return begin(ctx)
	}
	err = a.BeginTx(func() (err error) {
		tx, err = begin(ctx)
		return err
	})
	return tx, err
}
