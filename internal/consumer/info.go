package consumer

import (
	"context"

	"github.com/capbus/gocap/transport"
)

// Info converts to subscribe.Info.
type Info struct {
	Message           *transport.Message
	Group, Subscriber string
	Attempt           int // starts at 1
}

type infoKey struct{}

// InfoFromContext implements subscribe.InfoFromContext.
func InfoFromContext(ctx context.Context) (Info, bool) {
	info, ok := ctx.Value(infoKey{}).(Info)
	return info, ok
}

func contextWithInfo(ctx context.Context, info Info) context.Context {
	return context.WithValue(ctx, infoKey{}, info)
}
