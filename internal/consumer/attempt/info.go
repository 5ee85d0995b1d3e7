package attempt

import (
	"context"

	"github.com/capbus/gocap/internal/engine"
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

// infoOf names a handler of a shared order by its own name, which scopes its idempotency keys and derived ids.
func (rt *Runner) infoOf(r *engine.Row, m *transport.Message) Info {
	return Info{Message: m, Group: r.Group, Subscriber: rt.HandlerOf(r.Topic).Name, Attempt: r.Retries + 1}
}

type batchKey struct{}

// BatchFromContext implements subscribe.BatchFromContext.
func BatchFromContext(ctx context.Context) []Info {
	infos, _ := ctx.Value(batchKey{}).([]Info)
	return infos
}

func contextWithBatch(ctx context.Context, infos []Info) context.Context {
	return context.WithValue(ctx, batchKey{}, infos)
}
