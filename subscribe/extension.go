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

func intercepted(h Handler, extensions []extension.Extension) Handler {
	for _, x := range extensions {
		if x, ok := x.(extension.Interceptor); ok {
			next := h
			h = HandlerFunc(func(ctx context.Context, m *transport.Message) error {
				if x.Intercept(ctx, m) {
					return nil
				}
				return next.Handle(ctx, m)
			})
		}
	}
	return h
}
