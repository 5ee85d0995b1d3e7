package handlercall

import "context"

type broadcastKey struct{}

// WithBroadcast marks the context of a handler that every instance runs for the same message.
func WithBroadcast(ctx context.Context) context.Context {
	return context.WithValue(ctx, broadcastKey{}, true)
}

// IsBroadcast reports the mark of WithBroadcast.
func IsBroadcast(ctx context.Context) bool { return ctx.Value(broadcastKey{}) != nil }
