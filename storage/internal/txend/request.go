package txend

import (
	"context"

	"github.com/capbus/gocap/storage"
)

// Request asks the connection that runs a statement for the notifier of its transaction. It travels in the
// statement's context, because database/sql lies between the two. Without a notifier the engine polls the
// *sql.Tx, which delays each message by half a millisecond or more.
type Request struct {
	// Notifier is nil unless the connection has offered one.
	Notifier storage.EndNotifier
}

type requestKey struct{}

// Context returns the context for the statement.
func (r *Request) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, requestKey{}, r)
}

// Offer answers the Request of a statement's context, if it has one, with the result of notifier. That may be nil.
func Offer(ctx context.Context, notifier func() storage.EndNotifier) {
	if r, ok := ctx.Value(requestKey{}).(*Request); ok {
		r.Notifier = notifier()
	}
}
