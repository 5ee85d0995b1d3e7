// Package await bounds the wait for client calls that ignore their context, such as
// COMMIT with go-sql-driver/mysql and, by default, every command of go-redis.
package await

import (
	"context"
	"time"
)

// Grace is how long a reply may still take after the context has ended. It lets a
// cancelled call clean up before it returns, unless the server is silent.
const Grace = 500 * time.Millisecond

// Value returns the result of f, or the context's error if f has not returned Grace after
// ctx has ended. In that case f continues in the background.
func Value[T any](ctx context.Context, f func() (T, error)) (T, error) {
	var value, zero T
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		value, err = f()
	}()
	select {
	case <-done:
		return value, err
	case <-ctx.Done():
	}
	select {
	case <-done:
		return value, err
	case <-time.After(Grace):
		return zero, ctx.Err()
	}
}

// Error is Value for a function without a result.
func Error(ctx context.Context, f func() error) error {
	_, err := Value(ctx, func() (struct{}, error) { return struct{}{}, f() })
	return err
}
