package subscribe

import (
	"context"

	"github.com/capbus/gocap/internal/extension"
	"github.com/capbus/gocap/transport"
)

// Extend is used by package saga to run its background work with the bus. Applications
// do not need it.
func Extend(extensions ...extension.Extension) Option {
	return func(s *Subscription) {
		s.check(s.retry == nil, "BrokerRetry: sagas need the inbox transaction")
		s.extensions = extensions
	}
}

func withMaxAttempts(h Handler, n int) Handler {
	return HandlerFunc(func(ctx context.Context, m *transport.Message) error {
		return h.Handle(extension.WithMaxAttempts(ctx, n), m)
	})
}
