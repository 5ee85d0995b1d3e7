package subscribe

import (
	"context"
	"errors"

	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/transport"
)

// OnError is middleware that maps handler errors. f may return Reject, RetryAfter,
// Snooze or another error. If it returns nil, the message succeeds and the handler's
// writes in the inbox transaction are committed.
//
// f is not called for a panic, or for an attempt interrupted by Stop or a lost lease. In a
// batch, it is called only when an error is known to belong to its message.
//
// The engine handles panics and timeouts itself, so that no order of middleware can get them wrong.
// Treating an interrupted attempt as a success would lose the message.
func OnError(f func(ctx context.Context, err error) error) Middleware {
	if f == nil {
		return nil // With and Validate report it
	}
	return func(next Handler) Handler {
		return HandlerFunc(func(ctx context.Context, m *transport.Message) error {
			err := next.Handle(ctx, m)
			if err == nil || handlercall.From(ctx).Deferred() != nil || ctx.Err() != nil && !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
				return err
			}
			handlercall.From(ctx).Failed()
			return f(ctx, err)
		})
	}
}
