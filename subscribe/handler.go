package subscribe

import (
	"context"

	"github.com/capbus/gocap/transport"
)

// Handler handles one message. An error is a failed attempt.
type Handler interface {
	Handle(ctx context.Context, m *transport.Message) error
}

// HandlerFunc is a function as a Handler.
type HandlerFunc func(ctx context.Context, m *transport.Message) error

// Handle calls f.
func (f HandlerFunc) Handle(ctx context.Context, m *transport.Message) error { return f(ctx, m) }

// Middleware wraps a Handler; install it with With or Options.Middleware. It may
// replace the message (InfoFromContext keeps the original), skip the next handler, or
// change its error. It is called once at Start, and the Handler that it returns is
// called concurrently.
type Middleware func(Handler) Handler
