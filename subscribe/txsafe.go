package subscribe

import (
	"context"

	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/transport"
)

// TxSafe declares that mw may use an inbox transaction that several messages share, in a batch or
// by SharedTx. That is true if what it does for one message is harmless to the others, such as
// inserting an audit row, or setting the tenant when Options.TenantHeader is set.
//
// When other middleware takes the inbox transaction, the messages of its subscription run one at
// a time from then on, and the bus warns once.
//
// If a message fails after mw has taken the transaction, that is rolled back, and the middleware
// runs again for each message. A batch handler runs again only if it used the transaction too.
//
// Start cannot tell which middleware takes the transaction. Assuming that all of it does would take
// batches from programs that only log. TenantHeader does not imply TxSafe, because middleware may also
// set something finer than the tenant, such as the user.
func TxSafe(mw Middleware) Middleware {
	if mw == nil {
		return nil // With and Validate report it
	}
	return func(next Handler) Handler {
		h := mw(inRole(handlercall.Middleware, next))
		if h == nil {
			return nil // Start reports it
		}
		return inRole(handlercall.Safe, h)
	}
}

func inRole(role handlercall.Role, h Handler) Handler {
	return HandlerFunc(func(ctx context.Context, m *transport.Message) error {
		return handlercall.Call(ctx, role, func(ctx context.Context) error { return h.Handle(ctx, m) })
	})
}
