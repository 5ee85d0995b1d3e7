package envelope

import "context"

type (
	receivedKey struct{}
	requiredKey struct{}
)

// WithReceived records in a handler's context whether the stored body of its message is encrypted.
func WithReceived(ctx context.Context, body []byte) context.Context {
	if Is(body) == Received(ctx) {
		return ctx
	}
	return context.WithValue(ctx, receivedKey{}, Is(body))
}

// Received reports whether ctx handles a message that has arrived encrypted.
func Received(ctx context.Context) bool { return ctx.Value(receivedKey{}) == true }

// RequireIf makes Publish encrypt whatever the topic is, if the condition holds and the bus encrypts at all.
func RequireIf(ctx context.Context, condition bool) context.Context {
	if !condition {
		return ctx
	}
	return context.WithValue(ctx, requiredKey{}, true)
}

// Required reports the condition of RequireIf.
func Required(ctx context.Context) bool { return ctx.Value(requiredKey{}) != nil }
