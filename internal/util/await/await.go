// Package await bounds the wait for client calls that ignore their context, such as
// COMMIT with go-sql-driver/mysql and, by default, every command of go-redis.
package await

import (
	"context"
	"time"
)

// Done runs f and reports whether it has returned by the time grace has passed after
// the end of ctx. If it has not, f continues in the background. The grace period lets
// a cancelled call clean up, unless its server is silent.
func Done(ctx context.Context, grace time.Duration, f func()) bool {
	done := start(f)
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return closesWithin(grace, done)
	}
}

// Within runs f, and reports whether it has returned within limit. If it has not, it continues in the background.
func Within(limit time.Duration, f func()) bool { return closesWithin(limit, start(f)) }

func start(f func()) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	return done
}

func closesWithin(limit time.Duration, done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-time.After(limit):
		return false
	}
}

// Value returns the result of f, or the context's error where Done reports false.
func Value[T any](ctx context.Context, grace time.Duration, f func() (T, error)) (T, error) {
	var value, zero T
	var err error
	if !Done(ctx, grace, func() { value, err = f() }) {
		return zero, ctx.Err()
	}
	return value, err
}

// Error runs f and returns its error. If f has not returned by the time grace has passed after the end of ctx, it returns
// the context's error.
func Error(ctx context.Context, grace time.Duration, f func() error) error {
	_, err := Value(ctx, grace, func() (struct{}, error) { return struct{}{}, f() })
	return err
}
